"""Measures how live nodes on this machine withstand attacks."""
