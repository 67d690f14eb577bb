"""The name under which `audit` and `withdraw` read a stored study."""
