"""Synchronous rounds without a protocol: all nodes train, then exchange at one instant."""
