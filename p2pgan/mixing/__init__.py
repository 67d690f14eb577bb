"""The arithmetic of an exchange, without I/O: `algorithms` lists the methods, `peer_selection`
decides who receives a vector, and `averaging`, `weights` and `robust` decide what becomes of it."""
