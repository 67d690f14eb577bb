"""What several families of site models use. Nothing here imports a family."""
