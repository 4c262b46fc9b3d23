"""Test commands: fail points, network and disk fault injection, and `testVersion2`.

They exist only when `enableTestCommands` is set.
"""

from __future__ import annotations

import asyncio

from bson.int64 import Int64

from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.addresses import split_address
from psdb_server.arguments.fields import CHECKS
from psdb_server.dispatch.command import Reply, Request, bind


async def configure_fail_point(request: Request) -> Reply:
    """Enable or disable a fail point, and return how often it has fired."""
    node, args = request.node, request.args
    data = args.get("data")
    count = node.fail_points.configure(request.target, args.get("mode"), data)
    request.log.bind(component="CONTROL").warning(
        23829, "Set failpoint", failPointName=request.target, mode=str(args["mode"])
    )
    return {"count": count}


async def wait_for_fail_point(request: Request) -> Reply:
    """Wait until a fail point has fired `timesEntered` times. Raises MaxTimeMSExpired (50)."""
    wanted = CHECKS["count"](request.args["timesEntered"], "waitForFailPoint.timesEntered")
    if not request.generic.max_time_ms:
        raise MongoError(
            40414, "BSON field 'waitForFailPoint.maxTimeMS' is missing but a required field"
        )
    point = request.node.fail_points.point(request.target)
    while point.entered < wanted:
        try:
            async with asyncio.timeout(request.op.remaining_seconds()):
                await point.changed.wait()
        except TimeoutError:
            request.op.check()
            raise MongoError(Code.MAX_TIME_MS_EXPIRED, "operation exceeded time limit") from None
    return {"timesEntered": Int64(point.entered)}


async def inject_faults(request: Request) -> Reply:
    """Set this server's faults: partitions, network delay, a full disk and slow syncs.

    Each call replaces the previous settings, so a call without arguments clears them.
    """
    faults = request.node.world.faults
    if faults is None:
        raise MongoError(
            Code.ILLEGAL_OPERATION,
            "this server was started without --faults, so it cannot inject faults",
        )
    args = request.args
    addresses = [CHECKS["string"](address, "cutOff") for address in args.get("cutOff", [])]
    faults.change(
        cut_off=frozenset(split_address(address) for address in addresses),
        delay_seconds=args.get("delayMS", 0) / 1000,
        disk_full=args.get("diskFull", False),
        sync_seconds=args.get("syncMS", 0) / 1000,
    )
    return {}


async def test_version_2(request: Request) -> Reply:  # noqa: ARG001
    """Do nothing. Driver tests use this as a command outside every published Stable API version."""
    return {}


COMMANDS = (
    bind("_psdbFaults", inject_faults),
    bind("configureFailPoint", configure_fail_point),
    bind("waitForFailPoint", wait_for_fail_point),
    bind("testVersion2", test_version_2),
)
