"""Turns settings and images into a run's plan, which all simulators and daemons share.

`resolver` chooses the defaults, `gathering` checks the settings and builds a `LoadedPlan`, and
`prepare` gives it a device. `start` creates the run directory, and `merging` and `scoring` are used
during training.
"""
