"""Finds, decodes, resizes and caches users' images; `sources` is the entry point."""
