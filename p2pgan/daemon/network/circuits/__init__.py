"""Links to peers that cannot be called: back over the peer's own connection, or through a relay.

A trunk is a connection over which two members have greeted each other. A circuit stands in for a
connection of ours, on one trunk or, through a relay, on two. Machines cannot tell the two apart.
Nothing here touches a socket.
"""
