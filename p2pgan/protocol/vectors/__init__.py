"""Vectors in flight: their accounts, the gate that checks arrivals, and retransmission."""
