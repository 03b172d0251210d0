"""The event loop on which the relay and the stand-in serve, and the counts that both keep."""

import asyncio
import dataclasses
import threading
from collections.abc import Callable
from typing import Protocol, TypeVar, cast

Result = TypeVar("Result")


class Upstream(Protocol):
    """What a gateway takes for its cluster: a Pulsar address and an admin address."""

    address: str
    admin: str


@dataclasses.dataclass
class Counts:
    broker_connections: int = 0
    admin_connections: int = 0
    admin_requests: int = 0

    def copy(self) -> Counts:
        return dataclasses.replace(self)

    def since(self, earlier: Counts) -> Counts:
        pairs = zip(dataclasses.astuple(self), dataclasses.astuple(earlier), strict=True)
        return Counts(*(now - before for now, before in pairs))


class Network:
    """An event loop with a thread of its own."""

    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()
        self.transports: set[asyncio.Transport] = set()
        self._listeners: list[asyncio.Server] = []
        self._thread = threading.Thread(target=self.loop.run_forever, daemon=True)
        self._thread.start()

    def listen(self, accept: Callable[[], Peer]) -> str:
        """Serves on a free loopback port, and returns the address."""
        listening = self.loop.create_server(accept, "127.0.0.1", 0, backlog=1024)
        self._listeners.append(asyncio.run_coroutine_threadsafe(listening, self.loop).result())
        return f"127.0.0.1:{self._listeners[-1].sockets[0].getsockname()[1]}"

    def call(self, function: Callable[[], Result]) -> Result:
        """Runs a function on the loop's thread."""

        async def run() -> Result:
            return function()

        return asyncio.run_coroutine_threadsafe(run(), self.loop).result()

    def close(self) -> None:
        self.call(self._disconnect)
        self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join()
        self.loop.close()

    def _disconnect(self) -> None:
        for listener in self._listeners:
            listener.close()
        for transport in list(self.transports):
            transport.abort()


class Peer(asyncio.Protocol):
    """A connection that ends with its network."""

    def __init__(self, network: Network) -> None:
        self.network = network

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.network.transports.add(self.transport)

    def connection_lost(self, error: Exception | None) -> None:
        self.network.transports.discard(self.transport)
