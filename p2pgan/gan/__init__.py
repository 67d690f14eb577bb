"""Networks and their training, batched over nodes: `layers` make `networks` and `models`; `players`
optimise them, `training_step` trains them, and a `cohort` holds the nodes."""
