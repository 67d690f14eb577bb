"""The secure sum of statistics over the nodes' private test images."""
