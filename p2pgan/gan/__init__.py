"""Defines networks and their training, batched over nodes.

`networks` and `models` are built from `layers`. `players` holds their optimizers, `training_step`
trains them, and a `cohort` holds the nodes.
"""
