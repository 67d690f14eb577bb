"""FL-GAN and MD-GAN: both sides of each."""
