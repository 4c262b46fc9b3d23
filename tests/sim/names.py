"""A simulated name service. A machine's own name serves as its IP address."""

from __future__ import annotations

import asyncio
import socket

UNANSWERED_SECONDS = 20.0
"""The time after which glibc gives up on two name servers."""


class NameService:
    """The records and the faults of the name servers.

    Attributes:
        records: The machine that each name belongs to. Other strings need no lookup.
        stale: Outdated answers, by (asking machine, name). The asking machine "" stands for all.
        unanswered: The names whose queries get no answer.
        seconds: The duration of every other lookup.
        busy_until: The time at which the last pending lookup ends.
    """

    def __init__(self):
        self.records, self.busy_until = {}, 0.0
        self.heal()

    def heal(self):
        self.stale, self.unanswered, self.seconds = {}, set(), 0.001

    def is_address(self, name):
        return name not in self.records

    async def lookup(self, asker, name):
        seconds = UNANSWERED_SECONDS if name in self.unanswered else self.seconds
        self.busy_until = max(self.busy_until, asyncio.get_running_loop().time() + seconds)
        if name in self.unanswered:
            await asyncio.sleep(UNANSWERED_SECONDS)
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        await asyncio.sleep(self.seconds)
        machine = self.stale.get((asker, name)) or self.stale.get(("", name)) or self.records[name]
        if machine is None:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [machine]
