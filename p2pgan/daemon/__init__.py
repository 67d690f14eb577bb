"""A node in real time: process, event loop, training thread, control socket and monitoring."""
