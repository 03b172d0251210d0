"""A relay in front of a real Pulsar. It counts connections and admin requests, and can add latency."""

import asyncio
import collections
from collections.abc import Callable

from .network import Counts, Network, Peer, Upstream


class CountingRelay(Network):
    def __init__(self, target: Upstream, round_trip_seconds: float = 0) -> None:
        super().__init__()
        self.counts, self.target, self.round_trip_seconds = Counts(), target, round_trip_seconds
        self.address, self.admin = self.listen(self._accept_broker), self.listen(self._accept_admin)
        assert len(self.address) == len(target.address), "replacing the address would break frames"

    def _accept_broker(self) -> Peer:
        self.counts.broker_connections += 1
        return _Inbound(self, self.target.address, lambda data: data, self._redirect_lookups)

    def _accept_admin(self) -> Peer:
        self.counts.admin_connections += 1
        return _Inbound(self, self.target.admin, self._count_requests, lambda data: data)

    def _redirect_lookups(self, data: bytes) -> bytes:
        return data.replace(f"pulsar://{self.target.address}".encode(), f"pulsar://{self.address}".encode())

    def _count_requests(self, data: bytes) -> bytes:
        self.counts.admin_requests += data.count(b" HTTP/1.1\r\n")
        return data


class _Inbound(Peer):
    """The gateway's connection. Requests bear the whole latency, which does not limit their throughput."""

    def __init__(
        self,
        relay: CountingRelay,
        target: str,
        on_request: Callable[[bytes], bytes],
        on_response: Callable[[bytes], bytes],
    ) -> None:
        super().__init__(relay)
        self.target, self.delay_seconds = target, relay.round_trip_seconds
        self.on_request, self.on_response = on_request, on_response
        self.outbound = _Outbound(self)
        self.delayed: collections.deque[bytes] = collections.deque()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.transport.pause_reading()
        self.connecting = asyncio.create_task(self._connect())

    async def _connect(self) -> None:
        host, port = self.target.split(":")
        try:
            await self.network.loop.create_connection(lambda: self.outbound, host, int(port))
        except OSError:
            self.transport.close()
            raise
        self.transport.resume_reading()

    def data_received(self, data: bytes) -> None:
        self.delayed.append(self.on_request(data))
        self.network.loop.call_later(self.delay_seconds, self._forward)

    def _forward(self) -> None:
        data = self.delayed.popleft()
        if not self.outbound.transport.is_closing():
            self.outbound.transport.write(data)

    def connection_lost(self, error: Exception | None) -> None:
        super().connection_lost(error)
        if not self.connecting.cancel() and not self.connecting.exception():
            self.network.loop.call_later(self.delay_seconds, self.outbound.transport.close)


class _Outbound(Peer):
    """The connection to Pulsar."""

    def __init__(self, inbound: _Inbound) -> None:
        super().__init__(inbound.network)
        self.inbound = inbound

    def data_received(self, data: bytes) -> None:
        if not self.inbound.transport.is_closing():
            self.inbound.transport.write(self.inbound.on_response(data))

    def connection_lost(self, error: Exception | None) -> None:
        super().connection_lost(error)
        self.inbound.transport.close()
