"""The options and servers that the cases share."""

import contextlib
import functools
import subprocess
import tempfile
from collections.abc import Iterator, Sequence

from .gateway import Gateway
from .network import Upstream
from .standalone import Standalone

DEFAULT_SIZE = 100_000

# The defaults protect a real cluster. With a stand-in, they would only make the benchmark wait or fail.
LIFTED_LIMITS = {"pulsar-properties-rate": "1000000", "pulsar-index-memory": "4GiB"}


class Bench(contextlib.ExitStack):
    """One run of the benchmark."""

    def __init__(self, binary: str, size: int) -> None:
        super().__init__()
        self.binary, self.size = binary, size

    def scaled(self, count: int) -> int:
        """Shrinks a count in proportion to a small `--size`. The result is a multiple of ten."""
        return max(1, count * min(self.size, DEFAULT_SIZE) // DEFAULT_SIZE // 10) * 10

    @functools.cached_property
    def pulsar(self) -> Standalone:
        return self.enter_context(Standalone.run())

    @functools.cached_property
    def lifted_limits(self) -> list[str]:
        """The settings of `LIFTED_LIMITS` that the binary knows, so that older versions can be compared."""
        printed = subprocess.check_output([self.binary, "config", "print"], text=True)
        return [f"gateway.{key}={value}" for key, value in LIFTED_LIMITS.items() if f"\n{key} =" in printed]

    @contextlib.contextmanager
    def gateways(
        self, upstream: Upstream, count: int, settings: Sequence[str] = ()
    ) -> Iterator[list[Gateway]]:
        """Runs instances that share a new state directory."""
        with contextlib.ExitStack() as stack:
            state = stack.enter_context(tempfile.TemporaryDirectory(prefix="weir-state-"))
            shared = [
                f"gateway.pulsar-service-url=pulsar://{upstream.address}",
                f"gateway.pulsar-admin-url=http://{upstream.admin}",
                # A connection that bypassed a relay, and so its counts, would be refused.
                f'gateway.pulsar-allowed-brokers=["{upstream.address}", "{upstream.admin}"]',
                f"gateway.state={state}",
                *settings,
            ]
            yield [
                stack.enter_context(contextlib.closing(Gateway(self.binary, shared))) for _ in range(count)
            ]
