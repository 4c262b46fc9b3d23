"""`appendOplogNote`, which advances the log's cluster time without changing user data.

The latest note is stored as a document, and the oplog shows that write as a no-op (`n`).
"""

from __future__ import annotations

from psdb_base.errors import Code, MongoError
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.catalog.settings import OPLOG_NOTE
from psdb_shardsvr.member import Member


async def append_oplog_note(request: Request[Member]) -> Reply:
    """Log `data`, unless the log has reached `maxClusterTime`."""
    member, wanted = request.node, request.args.get("maxClusterTime")
    last = member.engine.state.last_time
    if wanted is not None and wanted <= last:
        raise MongoError(
            Code.STALE_CLUSTER_TIME,
            f"Requested maxClusterTime {wanted} is less or equal to the last primary OpTime: "
            f"{last}",
        )
    await member.settings.put(OPLOG_NOTE, {"after": last, "data": request.args["data"]})
    return {}


COMMANDS = (bind("appendOplogNote", append_oplog_note),)
