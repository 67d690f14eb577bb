"""The Python API of p2pgan."""
