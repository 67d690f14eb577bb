"""The peer of a gossip run, its exchange strategies, and the last step."""
