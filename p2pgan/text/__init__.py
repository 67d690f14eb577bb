"""Decoding and parsing of users' text files, and escaping of text for other programs."""
