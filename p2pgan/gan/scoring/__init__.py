"""Measures of generated images: FID and MS, precision and recall, memorisation and utility."""
