"""The results of a run: its summary, and saved generators to sample, evaluate and export."""
