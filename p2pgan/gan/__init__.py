"""Networks and their training, batched over nodes: `layers` make `networks` and `models`; `players`
optimise them, `blocks` hold the training step, and a `cohort` holds the nodes."""
