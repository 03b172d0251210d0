"""Recovery from mistakes: a seeded drill, and the commands of the guide."""
