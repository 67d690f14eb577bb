"""Trains the runs of a comparison as jobs, on Slurm or on this machine, using `submitit`."""
