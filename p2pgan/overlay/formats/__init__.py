"""Readers and writers of overlay files; `overlay.files` picks one by suffix."""
