"""The data behind the page's cards, and their export to files."""
