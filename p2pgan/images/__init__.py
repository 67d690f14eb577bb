"""All that is particular to users' images, built on the gossip core.

`reading/` turns folders into arrays, `joint/` and `mixture/` are the models, `audit/` measures what
a generator gives away, and `release/` decides what may leave a run.
"""
