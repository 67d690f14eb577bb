"""Everything derived from a run's log.

`summary` is the entry point. `vectors/` follows exchanges and mixing, `terminal/` formats them as
text, `report/` and `drawing/` as HTML, and `exports/` for other tools.
"""
