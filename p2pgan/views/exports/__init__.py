"""Exports of a log: graphs, tables, traces, and experiment trackers."""
