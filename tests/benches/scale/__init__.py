"""The benchmark of `make bench-scale`: how the Pulsar gateway's costs grow with topics and consumers.

Each case runs at two sizes, checks its results, and prints both sets of figures with their ratio.

| Module | Purpose |
| --- | --- |
| `cases` | The measurements |
| `bench`, `report` | What the cases share, and their tables |
| `gateway` | The process under test, with its CPU time and memory |
| `standalone`, `relay` | A real Pulsar, and the relay that counts and delays its traffic |
| `stand_in` | A broker and an admin API in memory, for sizes that a real Pulsar cannot reach quickly |
| `wire`, `client` | Pulsar's binary protocol, for what the stock client cannot do |
| `message_cost`, `replay` | The benchmark of `make bench-replay`, and its broker and consumer |
| `network` | The event loop of the relay and the stand-in |
"""
