"""Steps: the ordinary commands that carry out an oplog entry."""

from __future__ import annotations

from typing import NamedTuple

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_server.dispatch.command import Request
from psdb_shardsvr.member import Member
from psdb_wire.frames import BODY_AT, OP_MSG, Message, build_op_msg


class Step(NamedTuple):
    """A command that runs on behalf of the client of `applyOps`.

    Attributes:
        replayed: What the command cannot express; see `Message.replayed`.
        is_implied: It needs no privileges beyond those of the entry's own command.
    """

    db: str
    command: Document
    replayed: object = None
    is_implied: bool = False

    async def run(self, request: Request[Member]) -> Document:
        """Return the reply, or raise the command's error or its first write error."""
        body = {**self.command, "$db": self.db}
        raw = bson_codec.encode(body)
        number = request.message.request_id
        message = Message(build_op_msg(number, 0, raw), number, 0, OP_MSG, 0, raw)
        message.internal, message.replayed = True, self.replayed
        message.grants = None if self.is_implied else request.op.grants
        answer = await request.node.answer(request.connection, message, body)
        assert type(answer) is bytes, "the command expects a reply"
        reply: Document = bson_codec.decode(answer[BODY_AT:])
        failure = reply if not reply["ok"] else next(iter(reply.get("writeErrors", ())), None)
        if failure is not None:
            raise MongoError(failure["code"], failure["errmsg"])
        return reply
