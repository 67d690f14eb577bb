"""Many real daemons on one machine, and the same scenario in virtual time."""
