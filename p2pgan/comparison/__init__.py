"""Many runs side by side: grids and recipes, running them, and their tables and figures."""
