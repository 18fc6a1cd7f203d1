#!/usr/bin/env python3
"""Exercise 3: broadcast.

A client gives a number to one node, and every node must learn it within two seconds. The network
is reliable.

    topology(topology)   -> topology_ok         the neighbors of each node; comes first
    broadcast(message)   -> broadcast_ok
    read                 -> read_ok(messages)   all numbers that this node knows

Talk only to your neighbors, with `self.send(node, "some_type", some_field=value)`. That calls
`on_some_type` on the other node. The neighbors form a grid, which has cycles. The nodes may send
at most 10 messages for each request of a client.

Check: synod lab check 3
"""

from synod_lab import Body, Message, Node, run


class Broadcast(Node):
    def start(self) -> None:
        self.neighbors: list[str] = []
        self.messages: set[int] = set()

    def state(self) -> Body:
        return {"messages": sorted(self.messages)}

    def on_topology(self, request: Message) -> None:
        self.neighbors = request["topology"][self.id]
        self.reply(request, "topology_ok")

    def on_read(self, request: Message) -> None:
        self.reply(request, "read_ok", messages=sorted(self.messages))

    def on_broadcast(self, request: Message) -> None:
        # solution: keep the number, pass it on, and reply.
        self.on_forward(request)
        self.reply(request, "broadcast_ok")
        # end

    def on_forward(self, message: Message) -> None:
        # solution: handle a number from a neighbor.
        # A known number is not passed on again. It would circle forever.
        if message["message"] in self.messages:
            return
        self.messages.add(message["message"])
        for neighbor in self.neighbors:
            if neighbor != message.src:
                self.send(neighbor, "forward", message=message["message"])
        # end


if __name__ == "__main__":
    run(Broadcast)
