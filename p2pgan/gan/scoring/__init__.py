"""Scores generated images: FID, mode score (MS), precision, recall, memorization and utility."""
