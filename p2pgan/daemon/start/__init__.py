"""Starts a daemon: from its group file and options, past the other sites, to its `Launch`."""
