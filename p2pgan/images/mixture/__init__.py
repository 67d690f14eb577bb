"""Implements the default private model: per-class Gaussian mixtures, fitted to noisy statistics."""
