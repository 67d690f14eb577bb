"""`p2pgan audit`: measures what a generator gives away of the images that it has learned."""
