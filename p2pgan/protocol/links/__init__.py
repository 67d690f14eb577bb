"""Connections to neighbors: the handshake, joining a run, and links that follow the overlay."""
