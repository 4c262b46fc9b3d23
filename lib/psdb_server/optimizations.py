"""The switches and use counts of the optimizations, which are internal and not public API.

Each optimization is a shortcut beside a general path, and must give that path's answers. The
parameter `disabledOptimizations` turns them off, so that tests can compare the two.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, Literal

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.mongodb_versions import LATEST, Version
from psdb_query.switches import QUERY_OPTIMIZATIONS

DISABLED: Final = "disabledOptimizations"

type Name = Literal[
    "bsonBlocks",
    "bulkInsert",
    "eventKeys",
    "fastPath",
    "gatheredCalls",
    "oplogShortcuts",
    "orphanMask",
    "plainMerges",
    "preparedStatements",
    "scoreCutoff",
    "statementBatches",
    "updateBatches",
    "vectorized",
    "wideDocuments",
    "slicedWrites",
]

OPTIMIZATIONS: Final[dict[Name, str]] = {
    "bsonBlocks": "Reads evicted documents from derived BSON blocks instead of JSON lines",
    "bulkInsert": "Checks, indexes and logs the documents of an insert together",
    "eventKeys": "Does not parse a log entry if a change stream rejects all its document keys",
    "fastPath": "Serves a repeated request without parsing it",
    "gatheredCalls": "Sends the script calls of many documents to the script process together",
    "oplogShortcuts": "Caches the oplog's count and last entry, and skips unread operations",
    "plainMerges": "Merges the shards' results without decoding more than their sort keys",
    "preparedStatements": "Reuses the plan and the compiled parts of a statement's shape",
    "scoreCutoff": "Does not read the documents whose text score is too low for a top-k sort",
    "statementBatches": "Runs consecutive statements in one write unit",
    "updateBatches": "Changes the documents of a multi-document update or delete together",
    "vectorized": "Runs scans, sorts and stages on columns",
    "wideDocuments": "Stores a document with very many fields without decoding it",
    "slicedWrites": "Computes the index entries and log effects of a large write in slices",
}
SWITCHES: Final[tuple[str, ...]] = (*OPTIMIZATIONS, *QUERY_OPTIMIZATIONS)


class Optimizations:
    """The optimizations of one node, given the current values of its parameters.

    Attributes:
        version: The version of MongoDB whose answers they must give.
    """

    __slots__ = ("_parameters", "_uses", "version")

    def __init__(self, parameters: Mapping[str, Any], version: Version = LATEST) -> None:
        self.version = version
        self._parameters = parameters
        self._uses = dict.fromkeys(SWITCHES, 0)

    def allows(self, name: Name) -> bool:
        return name not in self._parameters[DISABLED]

    def attempts(self, name: Name) -> bool:
        """Like `allows`, and count a use if it does."""
        is_allowed = self.allows(name)
        self._uses[name] += is_allowed
        return is_allowed

    @property
    def disabled(self) -> tuple[str, ...]:
        return tuple(self._parameters[DISABLED])

    @property
    def vectorizes(self) -> bool:
        """Whether both the switch and the public parameter allow vectorized execution."""
        return self._parameters["enableVectorizedExecution"] and self.allows("vectorized")

    def count(self, name: str) -> None:
        """Count one use."""
        self._uses[name] += 1

    def share_counts(self, other: Optimizations) -> None:
        """Count together with a node of the same process, whose status clients cannot request."""
        self._uses = other._uses

    def uses(self) -> Document:
        """Return the number of uses of each optimization, for `serverStatus`."""
        return {name: Int64(count) for name, count in self._uses.items()}
