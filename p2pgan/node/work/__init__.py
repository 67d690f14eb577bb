"""Training, mixing, scoring and saving of a node's networks, for gossip, FL-GAN and MD-GAN."""
