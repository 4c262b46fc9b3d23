"""Request handlers for connection tests, including one that replies on demand."""

from __future__ import annotations

import asyncio

import bson

from psdb_wire.frames import build_op_msg

EMPTY = bson.encode({})


def answer(message):
    return build_op_msg(0, message.request_id, EMPTY)


class Gated:
    """A handler that replies to a message when the test releases it."""

    def __init__(self):
        self.started = []
        self.cancelled = []
        self.gates = {}

    def open(self, request_id):
        self.gates.setdefault(request_id, asyncio.Event()).set()

    async def __call__(self, connection, message):
        self.started.append(message.request_id)
        try:
            await self.gates.setdefault(message.request_id, asyncio.Event()).wait()
        except asyncio.CancelledError:
            self.cancelled.append(message.request_id)
            raise
        return answer(message)


def ids(transport):
    return [reply.response_to for reply in transport.replies()]
