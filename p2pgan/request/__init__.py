"""Turns what a user asks for into a planned run, with a forecast of its time and traffic."""
