"""The parts of `gateway_rocketmq_differential.py` and `gateway_rocketmq_flights.py`. Start with `scenarios`."""
