"""Keeps a migration in progress while a script reads."""

from __future__ import annotations

import asyncio
from itertools import cycle

import bson

from parity.reads import scripts


class MovingSender:
    """A `send` for `scripts.run`. Any command but a read first waits for the current migration."""

    def __init__(self, deployment, moves, counts):
        self._send, self._loop = scripts.sender(deployment), deployment.loop
        self._mover, self._moves = deployment.client("mover"), cycle(moves)
        self._counts, self._moving, self._deployment = counts, None, deployment

    def restart(self):
        """Restart the members, so that the next reads find no cached data."""
        self("admin", {"ping": 1})
        for (node,) in self._deployment.groups.values():
            self._counts.update(node.member.optimizations.uses())
            self._loop.run_until_complete(self._restart(node))
        self._send = scripts.sender(self._deployment)

    async def _restart(self, node):
        await node.stop()
        await node.start()
        client = self._deployment.client("admin", node)
        while not (await client.command("admin", {"hello": 1}))["isWritablePrimary"]:
            await asyncio.sleep(0.05)

    def __call__(self, database, command):
        is_read = next(iter(command)) in (*scripts.READS, "getMore")
        if self._moving is not None and (self._moving.done() or not is_read):
            reply, self._moving = bson.decode(self._loop.run_until_complete(self._moving)), None
            assert reply["ok"], reply
            self._counts["migrations"] += 1
        if is_read and self._moving is None and (move := next(self._moves, None)):
            self._moving = self._loop.create_task(self._mover.reply_to("admin", move))
        self._counts["reads during migrations"] += self._moving is not None
        return self._send(database, command)
