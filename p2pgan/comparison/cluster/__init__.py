"""The runs of a comparison as jobs, on Slurm or on this machine, by `submitit`."""
