"""One run, under any clock: `prepare` checks a configuration and makes an `Experiment` of it,
`start` opens its directory, `round` and `scoring` serve the training, and `results` reads it."""
