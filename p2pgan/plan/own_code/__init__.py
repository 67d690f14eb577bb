"""How a user's networks, algorithms, rules and losses are loaded, checked and named."""
