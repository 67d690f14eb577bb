"""The Python API of p2pgan, and the set-up code that the command line shares with it."""
