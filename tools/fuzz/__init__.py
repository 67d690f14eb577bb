"""A mutation fuzzer for every parser and machine of p2pgan."""
