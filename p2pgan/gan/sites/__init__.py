"""The site models: one generator that tells sites apart, and local discriminators.

`_assembly.py` lists their training steps, and `step.py` has the current one.
"""
