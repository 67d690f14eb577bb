"""The site models: one generator with a code for each site, and local discriminators."""
