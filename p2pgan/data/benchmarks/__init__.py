"""MNIST and CIFAR-10: their catalog, file formats, reading and download."""
