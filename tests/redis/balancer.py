"""A TCP balancer that connects each new client to the next server that accepts, as a Kubernetes service does."""

import contextlib
import itertools
import socket
import threading


def forward(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(65536):
            target.sendall(data)

    # The shutdown also ends the thread that forwards the other direction.
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


def serve(client: socket.socket, ports: list[int]) -> None:
    with client:
        for port in ports:
            try:
                server = socket.create_connection(("127.0.0.1", port))
            except OSError:
                continue
            with server:
                replies = threading.Thread(target=forward, args=(server, client), daemon=True)
                replies.start()
                forward(client, server)
                replies.join()
            return


def start(ports: list[int]) -> int:
    """Balances between ports on loopback until the process exits. Returns the balancer's port."""
    listener = socket.create_server(("127.0.0.1", 0))

    def accept() -> None:
        for first in itertools.cycle(range(len(ports))):
            client, _ = listener.accept()
            threading.Thread(target=serve, args=(client, ports[first:] + ports[:first]), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return int(listener.getsockname()[1])
