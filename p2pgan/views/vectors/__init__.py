"""Analysis of exchanged vectors: their outcomes, counts, traffic and mixing."""
