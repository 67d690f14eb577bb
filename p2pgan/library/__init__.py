"""What `import p2pgan` offers, and the composition that the command line shares with it."""
