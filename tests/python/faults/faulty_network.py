"""A network in front of some servers, made of TCP relays, that can forget its connections, or slow or stop all traffic."""

import contextlib
import socket
import threading
import time


class Network:
    """Relays to each key of `addresses` from its value. Like a TCP proxy, it answers TCP's keep-alive packets.

    Servers name each other, so their addresses are translated in both directions. Both must be equally long.
    """

    def __init__(self, addresses):
        self.addresses, self.sockets, self.clients = addresses, [], []
        self.generation, self.is_up = 0, threading.Event()
        self.is_up.set()
        # For each direction of each connection.
        self.bytes_per_second = None
        for server, relay in addresses.items():
            if len(server) != len(relay):
                raise ValueError(f"{relay} cannot replace {server} in a frame")
            listener = socket.create_server(split(relay))
            threading.Thread(target=self.accept, args=(listener, server), daemon=True).start()

    def forget(self):
        """Lets nothing pass on the current connections any more, not even their end. New ones work."""
        self.generation += 1

    def disconnect(self):
        """Ends the current connections for their clients. After `forget`, the servers do not learn of it."""
        clients, self.clients = self.clients, []
        for client in clients:
            with contextlib.suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    @contextlib.contextmanager
    def black_hole(self):
        """Lets nothing pass during the block, on old connections or new ones. Afterwards, what was sent arrives."""
        self.is_up.clear()
        yield
        self.is_up.set()

    def accept(self, listener, server):
        while True:
            threading.Thread(target=self.relay, args=(listener.accept()[0], server), daemon=True).start()

    def relay(self, near, server):
        generation = self.generation
        self.clients.append(near)
        self.is_up.wait()
        far = socket.create_connection(split(server))
        if self.bytes_per_second:
            far.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 256 << 10)
        responses = threading.Thread(target=self.copy, args=(far, near, generation, self.addresses), daemon=True)
        responses.start()
        self.copy(near, far, generation, {relay: server for server, relay in self.addresses.items()})
        responses.join()
        if generation == self.generation:
            near.close()
            far.close()
        else:
            # Closing them would tell the peers.
            self.sockets += near, far

    def copy(self, source, sink, generation, replacements):
        def passes():
            return self.is_up.wait() and generation == self.generation

        # Either side may reset the connection.
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (data := source.recv(65536)) and passes():
                for old, new in replacements.items():
                    data = data.replace(old.encode(), new.encode())
                sink.sendall(data)
                if rate := self.bytes_per_second:
                    time.sleep(len(data) / rate)
        with contextlib.suppress(OSError):
            if passes():
                sink.shutdown(socket.SHUT_RDWR)


def split(address):
    host, port = address.split(":")
    return host, int(port)
