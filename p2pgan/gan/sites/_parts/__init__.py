"""The `parts-` models, whose generator has a part for each site, and is never averaged."""
