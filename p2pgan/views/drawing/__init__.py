"""Descriptions of charts, which the report, a run's pictures and the dashboard's cards share."""
