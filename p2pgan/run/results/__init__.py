"""What a run leaves behind: its summary, and saved generators to sample, evaluate and export."""
