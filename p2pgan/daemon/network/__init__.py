"""Wraps ZeroMQ behind `Transport`: sockets, keys, authentication, limits and relays."""
