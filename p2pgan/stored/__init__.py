"""Converts what earlier versions stored, as it is opened. No other code knows that they existed.

Each module converts one kind of data to today's form, in memory. Reading never changes a file.
"""
