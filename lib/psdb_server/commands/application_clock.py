"""The part of `_psdbClock` that routers and members share: changing the application clock."""

from __future__ import annotations

from bson.datetime_ms import DatetimeMS

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.dispatch.command import Request


def change_clock(request: Request) -> Document:
    """Apply the command's arguments, and return its reply."""
    clock, args = request.node.world.application_clock, request.args
    if clock is None:
        raise MongoError(
            Code.ILLEGAL_OPERATION,
            "this server was started without --testClock, so its clock cannot be changed",
        )
    if sum(field.name in args for field in request.command.fields) > 1:
        raise MongoError(Code.BAD_VALUE, "only one of set, advanceMS and reset may be given")
    try:
        if "set" in args:
            clock.set(int(args["set"]))
        elif "advanceMS" in args:
            clock.set(clock.now_ms() + args["advanceMS"])
        elif args.get("reset"):
            clock.reset()
    except ValueError as error:
        raise MongoError(Code.BAD_VALUE, str(error)) from None
    return {"now": DatetimeMS(clock.now_ms())}
