"""The parts of `gateway_differential.py`. Start with `scenarios`."""
