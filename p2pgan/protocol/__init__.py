"""The protocol as state machines without I/O.

A `machine.Hardware` takes `events` and returns `instructions`, which a shell (the daemon or the
simulator) carries out. `gossip/` and `coordinator/` hold the roles, `links/`, `membership/` and
`vectors/` the parts that they share, `messages` and `frames` the wire format. Time is an argument,
and random draws are functions in the `settings`.
"""
