"""Assembles, hosts and saves a single node, for both daemons and virtual-time simulations."""
