"""What a user can set, a file per family of tables."""
