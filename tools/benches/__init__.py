"""How fast p2pgan is: `python -m tools.benches.NAME --help`."""
