"""Vectors in flight: their bookkeeping, the validation of arrivals, and retransmission."""
