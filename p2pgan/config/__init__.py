"""The settings of a run, with one module per group of TOML tables."""
