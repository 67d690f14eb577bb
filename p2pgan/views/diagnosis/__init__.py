"""What holds a run back, from its log: `timings` measures, and `diagnosis` names the causes."""
