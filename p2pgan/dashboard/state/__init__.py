"""A run's log in memory: `timeline` stores it, `frames` slices it, `watched` follows it."""
