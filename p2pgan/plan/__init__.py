"""The parts of a run that all simulators and daemons share.

`prepare` checks a configuration and builds an `LoadedPlan`, `start` creates the run directory,
`round` and `scoring` are used during training, and `results` reads a finished run.
"""
