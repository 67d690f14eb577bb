"""The machines of FL-GAN and MD-GAN: a coordinator and a worker for each."""
