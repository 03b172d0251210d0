"""The servers on which all runs of one scenario take place at once."""

import contextlib
import queue
import signal
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor

from servers import Relay, Weir


class Stage(contextlib.ExitStack):
    """The shared cluster, with a gateway and an embedded broker of the scenario's own."""

    def __init__(self, arguments, cluster, drivers, namespace, scenario):
        super().__init__()
        self.arguments, self.drivers, self.namespace, self.scenario = arguments, drivers, namespace, scenario
        self.admin_relay, self.arrivals = Relay(cluster.admin), queue.SimpleQueue()
        state = self.enter_context(tempfile.TemporaryDirectory(prefix="weir-state-"))
        self.servers = {
            "pulsar": cluster,
            "gateway": self.start(cluster.gateway_settings(state, self.admin_relay.address)),
        }
        if scenario.runs_embedded:
            # The cluster's limit, so that the same messages are chunked.
            self.servers["embedded"] = self.start(["limits.max-message-size=64KiB"])
            self.servers["embedded"].create_namespace(namespace)

    def start(self, settings):
        binary = self.arguments.previous or self.arguments.weir
        plugins = [self.arguments.target / f"guests/{name}.so" for name in ("mask", "misbehaving")]
        return self.enter_context(contextlib.closing(Weir(binary, settings, plugins)))

    def stop(self):
        self.servers["gateway"].stop(signal.SIGKILL)
        if self.scenario.runs_embedded:
            # Like an unload in Pulsar, this saves the cursors.
            self.servers["embedded"].stop(signal.SIGTERM)

    def restart(self):
        self.stop()
        self.resume()

    def resume(self):
        for route in self.servers.keys() - {"pulsar"}:
            self.servers[route].start(self.arguments.weir)

    def toggle_admin_api(self):
        self.admin_relay.is_down = not self.admin_relay.is_down

    def together(self, fault):
        """Waits until all unfinished runs have reached this step, and `fault` has been called once."""
        done = threading.Event()
        self.arrivals.put((fault, done))
        done.wait()

    def perform(self, runs):
        options = {"transactional": "yes"} if self.scenario.has_transactions else {}
        connections = {(run.driver, run.connection, run.server.url) for run in runs}
        for driver, name, url in connections:
            driver.request("connect", name, url=url, **options)
        threads = ThreadPoolExecutor(len(runs))
        waiting = futures = [threads.submit(run.perform) for run in runs]
        for future in futures:
            future.add_done_callback(lambda _: self.arrivals.put(None))
        while waiting := [arrival for _ in waiting if (arrival := self.arrivals.get())]:
            fault, _ = waiting[0]
            fault()
            for _, done in waiting:
                done.set()
        # A Java client takes two seconds to close. A failure to close does not concern the comparison.
        for driver, name, _ in connections:
            threads.submit(driver.request, "close", name)
        threads.shutdown()
        for future in futures:
            future.result()
