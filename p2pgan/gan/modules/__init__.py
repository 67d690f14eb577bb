"""Supports networks that users supply as PyTorch modules."""
