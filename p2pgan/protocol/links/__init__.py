"""One neighbor, all neighbors, and who they are now."""
