"""All use of ZeroMQ: sockets, keys, authentication, limits and relays, behind `Transport`."""
