"""Field definitions of the cluster settings commands, shared by routers and members."""

from __future__ import annotations

from typing import Final

from psdb_server.arguments.fields import Field

DEFAULT_CONCERNS: Final = (
    Field("defaultReadConcern", "object"),
    Field("defaultWriteConcern", "object"),
)
IN_MEMORY: Final = (Field("inMemory", "bool"),)
METADATA: Final = (
    Field("db", "string"),
    Field("collection", "string"),
    Field("apiParameters", "object", required=True),
)
OMIT_IN_FTDC: Final = (Field("omitInFTDC", "bool"),)
VERSION: Final = (Field("confirm", "safe bool"), Field("fromConfigServer", "safe bool"))
WRITE_BLOCK: Final = (Field("global", "bool", required=True), Field("reason", "string"))
