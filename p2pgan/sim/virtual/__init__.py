"""A discrete-event simulation of the daemons' state machines, with seeded faults."""
