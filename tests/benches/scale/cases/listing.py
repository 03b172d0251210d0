"""Listings by properties: a cold one, warm ones, and one after a new topic. Each returns 1% of the topics."""

import contextlib
import time

from ..bench import Bench
from ..client import Client
from ..gateway import MIB, Gateway
from ..relay import CountingRelay
from ..report import Figures, table
from ..stand_in import StandIn
from .catalog import TEAMS, Catalog

PULSAR_TOPICS = 5_000
CREATING_THREADS = 16
WARM_LISTINGS = 10
HEAP = "memory: heap growth, MiB"

# Refreshes would mix with the listings' own work. The case `instances` counts them.
NO_REFRESH = "gateway.pulsar-properties-refresh=1h"


def on_stand_in(bench: Bench) -> str:
    columns = {}
    with contextlib.closing(StandIn()) as stand_in:
        catalog = Catalog("public/listing", stand_in.put_topic, stand_in.counts)
        for size in bench.size // 10, bench.size:
            catalog.grow(size)
            with bench.gateways(stand_in, 1, [NO_REFRESH, *bench.lifted_limits]) as [gateway]:
                columns[size] = measure(gateway, catalog)
    return report("a STAND-IN broker and admin API", columns)


def on_pulsar(bench: Bench) -> str:
    def create(topic: str, properties: dict[str, str]) -> None:
        pulsar.call("PUT", f"/admin/v2/persistent/{topic}", properties)

    pulsar, largest, columns = bench.pulsar, bench.scaled(PULSAR_TOPICS), {}
    with contextlib.closing(CountingRelay(pulsar)) as relay:
        catalog = Catalog("public/listing", create, relay.counts)
        pulsar.create_namespace(catalog.namespace)
        for size in largest // 10, largest:
            catalog.grow(size, CREATING_THREADS)
            with bench.gateways(relay, 1, [NO_REFRESH]) as [gateway]:
                columns[size] = measure(gateway, catalog)
    return report("a real Pulsar", columns)


def report(upstream: str, columns: dict[int, Figures]) -> str:
    (small, first), (large, second) = columns.items()
    marginal = (second[HEAP] - first[HEAP]) * MIB / (large - small)
    note = f"Memory for each additional topic, without fixed costs: {marginal:,.0f} bytes"
    return table(f"listing by properties, on {upstream}", "topics", columns, note)


def measure(gateway: Gateway, catalog: Catalog) -> Figures:
    team, counts, size = TEAMS[0], catalog.counts, catalog.size
    figures: Figures = {}
    with contextlib.closing(Client(gateway.address)) as client:
        gateway.settle()
        heap = gateway.heap_bytes()

        cpu, before, started = gateway.cpu_seconds(), counts.copy(), time.monotonic()
        figures["cold: refusals"] = catalog.check(client, team)
        figures["cold: elapsed s"] = time.monotonic() - started
        gateway.settle()
        figures["cold: CPU s"] = gateway.cpu_seconds() - cpu
        figures["cold: admin requests"] = counts.since(before).admin_requests
        figures["cold: admin connections"] = counts.since(before).admin_connections

        cpu, before = gateway.cpu_seconds(), counts.copy()
        for _ in range(WARM_LISTINGS):
            catalog.check(client, team)
        figures["warm: CPU ms"] = (gateway.cpu_seconds() - cpu) * 1000 / WARM_LISTINGS
        figures["warm: admin requests"] = counts.since(before).admin_requests / WARM_LISTINGS
        resident, growth = gateway.resident_bytes(), gateway.heap_bytes() - heap

        catalog.add(team)
        cpu, before = gateway.cpu_seconds(), counts.copy()
        catalog.check(client, team)
        gateway.settle()
        figures["after a new topic: CPU ms"] = (gateway.cpu_seconds() - cpu) * 1000
        figures["after a new topic: admin requests"] = counts.since(before).admin_requests

        catalog.check_all(client)
    return figures | {
        "memory: resident, MiB": resident / MIB,
        HEAP: growth / MIB,
        "memory: heap growth for each topic, bytes": growth / size,
    }
