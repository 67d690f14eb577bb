"""Encodes networks for transmission, with number formats and a codec with error feedback."""
