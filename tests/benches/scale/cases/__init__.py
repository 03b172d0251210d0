"""The cases. Each prints one table, and fails if the gateway returns a wrong result."""
