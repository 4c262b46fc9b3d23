"""The result of parsing the generic arguments; `generic` has the parser."""

from __future__ import annotations

from typing import Final

from bson.datetime_ms import DatetimeMS
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.identifiers.session_id import SessionId
from psdb_base.sharding.shard_versions import RoutingMetadata

_ABSENT: Final[Document] = {}


class Generic:
    """The parsed generic arguments of one command.

    Attributes:
        internal_field: The name of a field present that only servers may send, or "".
        cluster_time: The timestamp in `$clusterTime`, as an integer.
        moment: The values of `$$NOW` and `$$CLUSTER_TIME` that a router fixed for the command.
        has_api_fields: `apiVersion`, `apiStrict` or `apiDeprecationErrors` is present.
        has_routing_versions: The command has a router's versions, which are parsed into `routed`.
    """

    # Class-level defaults make construction cheap: most commands set only two or three.
    api_strict = False
    autocommit: bool | None = None
    internal_field = ""
    cluster_time = 0
    lsid: SessionId | None = None
    max_time_ms = 0
    moment: tuple[DatetimeMS, Timestamp] | None = None
    has_api_fields = False
    raw_data = False
    read_concern: Document = _ABSENT
    read_preference: Document | None = None
    has_routing_versions = False
    routed: RoutingMetadata | None = None
    start_transaction = False
    stmt_ids: list[int] | None = None
    txn_number: int | None = None
    write_concern: Document = _ABSENT

    @property
    def transaction(self) -> int | None:
        """The number of the enclosing transaction, or None outside a transaction."""
        return None if self.autocommit is None else self.txn_number
