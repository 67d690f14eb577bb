"""The `joint-` models, which are the default: all sites train one generator, and average it."""
