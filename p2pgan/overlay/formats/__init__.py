"""Reads and writes the overlay file formats; `overlay.files` picks one by suffix."""
