"""Trains, mixes, scores and saves a node's networks, for gossip, FL-GAN and MD-GAN."""
