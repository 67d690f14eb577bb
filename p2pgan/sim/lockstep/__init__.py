"""All nodes at one instant."""
