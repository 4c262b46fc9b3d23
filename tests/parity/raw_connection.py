"""Sends respelled commands over plain sockets, because PyMongo would reject or rearrange them."""

from __future__ import annotations

import bson
from msgspec.structs import replace
from pymongo.errors import ConnectionFailure

from psdb.compat.cases import DATABASE
from psdb.compat.connection import CODEC, Connection
from support.wire_kit import ExactClient

SEQUENCES = "$sequences"
"""The field that marks a respelled command. It names the fields to send as document sequences."""


class RawConnection(Connection):
    """Reuses its sockets, so that the server learns request templates from them."""

    def __init__(self, client):
        self._idle = []
        super().__init__(client)

    def command(self, command, database=DATABASE, session=""):
        if SEQUENCES not in command:
            return super().command(command, database, session)
        body = command | {"lsid": self._session(session).session_id}
        sequences = [name for name in body.pop(SEQUENCES) if name in body]
        try:
            client = self._take()
            reply = client.exchange(database, body, sequences)
        except OSError as error:
            raise ConnectionFailure(str(error)) from error
        self._idle.append(client)
        return bson.decode(reply, CODEC)

    def _run_step(self, step, command):
        if SEQUENCES in command and not step.session:
            # A cursor belongs to its session, so the driver's `getMore` needs the same one.
            step = replace(step, session="raw")
        return super()._run_step(step, command)

    def _take(self):
        try:
            return self._idle.pop()
        except IndexError:
            host, port = self._client.address
            return ExactClient(port, host)

    def close_sockets(self):
        while self._idle:
            self._idle.pop().close()
