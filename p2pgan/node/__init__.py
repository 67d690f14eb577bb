"""One node under any clock: its assembly (`roles`), its host, its wire, its work and its files."""
