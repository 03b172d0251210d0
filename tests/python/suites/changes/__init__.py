"""The model test of changes under traffic. `gateway_changes.py` runs it."""
