"""How well p2pgan learns, and what it gives away: `python -m tools.studies.NAME --help`."""
