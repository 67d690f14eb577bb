"""Defines, generates, analyzes and draws the overlay, the graph that connects the nodes."""
