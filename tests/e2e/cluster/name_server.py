"""A network of namespaces whose services find each other through a private name server."""

from __future__ import annotations

import socket
import socketserver
import threading
from contextlib import ExitStack

import dns.message
import dns.rcode
import dns.rdatatype
import dns.rrset

from e2e.cluster.namespaces import ETC_NETNS, Network, ip


class DnsNetwork(Network):
    """Each service is `NAME.test`. Its namespace has no route to any other network.

    Attributes:
        records: The IPv4 and IPv6 addresses of each service's name.
        unanswered: The services whose queries are dropped.
    """

    def __enter__(self):
        super().__enter__()
        self.unanswered, self._servers = set(), ExitStack()
        try:
            self.update_records()
            self.use_name_servers(1)
            ip("addr", "add", f"{self.prefix}.2/24", "dev", f"psdb{self.number:02x}")
            silent = self._servers.enter_context(socket.socket(type=socket.SOCK_DGRAM))
            silent.bind((f"{self.prefix}.2", 53))
            server = socketserver.UDPServer((f"{self.prefix}.1", 53), self._answer)
            threading.Thread(target=self._servers.enter_context(server).serve_forever).start()
            self._servers.callback(server.shutdown)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self._servers.close()
        super().__exit__()

    def update_records(self):
        self.records = {name: [service.address] for name, service in self.services.items()}

    def use_name_servers(self, *numbers):
        """Set the name servers of the services that start from now on. Number 2 never answers."""
        text = "".join(f"nameserver {self.prefix}.{number}\n" for number in numbers)
        for service in self.services.values():
            (ETC_NETNS / service.namespace / "resolv.conf").write_text(text)

    def exchange_ips(self, one, other):
        """Exchange the addresses of two stopped services, without telling the name server."""
        one.address, other.address = other.address, one.address
        for service in (one, other):
            ip("-4", "addr", "flush", "dev", "eth0", inside=service.namespace)
            ip("addr", "add", f"{service.address}/24", "dev", "eth0", inside=service.namespace)
        ip("neigh", "flush", "dev", f"psdb{self.number:02x}")
        for service in self.services.values():
            ip("neigh", "flush", "dev", "eth0", inside=service.namespace)

    def _answer(self, request, client, _server):
        query = dns.message.from_wire(request[0])
        (question,), reply = query.question, dns.message.make_response(query, True)
        name = question.name.to_text().removesuffix(".test.")
        if name.partition(".")[0] in self.unanswered:
            return
        if name not in self.records:
            reply.set_rcode(dns.rcode.NXDOMAIN)
        for address in self.records.get(name, ()):
            if (":" in address) == (question.rdtype == dns.rdatatype.AAAA):
                reply.answer.append(
                    dns.rrset.from_text(question.name, 0, "IN", question.rdtype, address)
                )
        request[1].sendto(reply.to_wire(), client)
