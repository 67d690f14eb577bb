"""Data sets, their partition into shards, and batches. `benchmarks/` reads MNIST and CIFAR-10."""
