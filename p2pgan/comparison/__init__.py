"""Compares many runs: plans grids and recipes, trains them, and makes tables and figures."""
