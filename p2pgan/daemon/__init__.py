"""Runs a node in real time: process, event loop, training thread, control and monitoring."""
