"""The protocol as state machines without I/O.

A `machine.Machine` takes `events` and returns `instructions`. A shell (the daemon or the simulator)
carries them out and does all I/O. `gossip/` and `coordinator/` hold the roles; `links/`,
`membership/` and `vectors/` hold the parts that the roles share; `messages` and `frames` define the
wire format. A vector is a flat array, usually of network weights, that one node sends to another.
Time is passed as an argument, and random draws are callbacks in the `settings`.
"""
