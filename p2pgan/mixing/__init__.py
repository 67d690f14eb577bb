"""Implements the arithmetic of an exchange, without I/O.

`algorithms` lists the methods, and `peer_selection` decides who receives a vector. `averaging` and
`robust` combine the received vectors with a node's own.
"""
