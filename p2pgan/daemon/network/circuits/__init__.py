"""Links to peers that cannot be called: back over the peer's own connection, or through a relay.

A trunk is a connection over which two members have completed the handshake. A circuit is a virtual
connection that replaces a direct one. It runs over one trunk or, through a relay, over two. State
machines cannot tell a circuit from a direct connection. Nothing here touches a socket.
"""
