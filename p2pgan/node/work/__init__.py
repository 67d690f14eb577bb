"""What a node does with its networks."""
