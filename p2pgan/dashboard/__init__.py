"""The browser dashboard, which only reads runs.

`server` has the routes, `state/` a run's log in memory, `cards/` the data of each card, and
`static/` the page.
"""
