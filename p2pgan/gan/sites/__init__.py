"""The `joint-` models, whose generator tells the sites' images apart.

Other code asks the interface in `family.py`.
"""
