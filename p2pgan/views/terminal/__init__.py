"""Formats a log as text: the output of `p2pgan logs`, and the live lines of a run."""
