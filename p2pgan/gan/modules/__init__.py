"""Networks that users bring as modules of PyTorch."""
