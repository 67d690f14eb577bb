"""Failure detection and the member table: SWIM with Lifeguard."""
