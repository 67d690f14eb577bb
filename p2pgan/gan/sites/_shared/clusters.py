"""The least number of images in a cluster."""

CLUSTER_MIN = 16
