"""Class recognition as a table and as a picture."""

from p2pgan.inspect.pictures import PICTURED_NODES as PICTURED_NODES
from p2pgan.inspect.pictures import draw_recognition as draw_recognition
from p2pgan.inspect.tables import MEANING as MEANING
from p2pgan.inspect.tables import recognition_text as recognition_text
