"""Seeded lives of a study, in virtual time: the product's state and votes under many faults."""
