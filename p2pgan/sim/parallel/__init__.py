"""A simulation in several processes: forked workers on one machine, ranks across machines."""
