"""Searches for faults in how runs end, resume and agree."""
