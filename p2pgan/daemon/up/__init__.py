"""`p2pgan up`: several daemons on one machine under a supervisor."""
