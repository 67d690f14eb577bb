"""What differs between Linux, macOS and Windows, and between a machine and a container."""
