"""Goes once `run/_situation.py` imports `class_names` from its module."""

from p2pgan.data.images.sources import class_names as class_names
