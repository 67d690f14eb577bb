"""Text that comes from users and their programs, and text that goes to other programs."""
