"""Invariants that virtual time checks after every event."""
