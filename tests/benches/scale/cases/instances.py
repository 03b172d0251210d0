"""Requests for topic properties from three instances with shared state, relative to one instance."""

import contextlib
import functools
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import servers

from ..bench import Bench
from ..client import Client
from ..gateway import Gateway
from ..report import Figures, table
from ..stand_in import StandIn
from .catalog import TEAMS, Catalog

TOPICS = 2_000
REFRESH_SECONDS = 3
# The half keeps the end of the count away from the start of a refresh.
INTERVALS = 3.5
LISTING_PAUSE_SECONDS = 1


def on_stand_in(bench: Bench) -> str:
    largest = bench.scaled(TOPICS)
    rows = [
        table(
            f"requests for the properties of {size:,} topics, on a STAND-IN broker and admin API",
            "instances",
            {count: measure(bench, size, count) for count in (1, 3)},
        )
        for size in (largest // 10, largest)
    ]
    return "\n".join(rows)


def measure(bench: Bench, size: int, count: int) -> Figures:
    settings = [f"gateway.pulsar-properties-refresh={REFRESH_SECONDS}s", *bench.lifted_limits]
    with contextlib.closing(StandIn()) as stand_in, bench.gateways(stand_in, count, settings) as gateways:
        catalog = Catalog("public/instances", stand_in.put_topic, stand_in.counts)
        catalog.grow(size)
        with connected(gateways) as clients:
            list_on_all(catalog, clients)
            cold, end = stand_in.property_requests, time.monotonic() + INTERVALS * REFRESH_SECONDS
            # Fewer requests are no gain unless every instance still learns of a change.
            catalog.move(1, TEAMS[2])
            while (remaining := end - time.monotonic()) > 0:
                list_on_all(catalog, clients)
                time.sleep(min(remaining, LISTING_PAUSE_SECONDS))
            total = stand_in.property_requests
            for client in clients:
                servers.until("a changed property", functools.partial(catalog.is_current, client, TEAMS[2]))

        for gateway in gateways:
            gateway.stop(signal.SIGTERM)
        stopped = stand_in.property_requests
        for gateway in gateways:
            gateway.start(bench.binary)
        with connected(gateways) as clients:
            list_on_all(catalog, clients)
            restart = stand_in.property_requests - stopped
            for client in clients:
                servers.until("a changed property", functools.partial(catalog.is_current, client, TEAMS[2]))
                catalog.check_all(client)
    return {
        "a cold listing on each instance, at the same time": cold,
        f"the next {INTERVALS} refresh intervals of {REFRESH_SECONDS} s": total - cold,
        "both": total,
        "from a restart of all instances until each has listed": restart,
    }


@contextlib.contextmanager
def connected(gateways: list[Gateway]) -> Iterator[list[Client]]:
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(contextlib.closing(Client(gateway.address))) for gateway in gateways]


def list_on_all(catalog: Catalog, clients: list[Client]) -> None:
    with ThreadPoolExecutor(len(clients)) as pool:
        list(pool.map(lambda client: catalog.check(client, TEAMS[0]), clients))
