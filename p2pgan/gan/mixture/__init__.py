"""The private default: a mixture of Gaussians per class, from statistics that are released once."""
