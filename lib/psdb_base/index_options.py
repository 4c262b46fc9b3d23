"""The declarations of the fields of an index specification.

Validation, `listIndexes`, `collMod`, the oplog, migrations and `psdb sync` read this table. The
effect of an option on the index itself belongs to `psdb_store.indexes`.
"""

from __future__ import annotations

from typing import Final, Literal, NamedTuple

from psdb_base.documents.values import Document


class IndexOption(NamedTuple):
    """One field of an index specification.

    Attributes:
        type: The accepted values. A `bool` may also be a number, unlike a `boolean`. An option of
            type `any` is ignored or has a check of its own.
        index_kind: The only kind of index that keeps the option.
        is_flag: It is stored as a boolean, and false is equivalent to its absence.
        is_stored: False for an obsolete option, which is accepted and discarded.
        is_mutable: `collMod` assigns it in place, and the oplog reports its previous value.
        identifies: Indexes with one key pattern can coexist if they differ in this document.
        may_differ: A migration tolerates different values on the donor and the recipient.
        is_portable: False if it describes how a server built the index, not how the index behaves.
    """

    type: Literal["any", "bool", "boolean", "number", "object", "string", "weights"]
    index_kind: str | None = None
    is_flag: bool = False
    is_stored: bool = True
    is_mutable: bool = False
    identifies: bool = False
    may_differ: bool = False
    is_portable: bool = True


INDEX_OPTIONS: Final = {
    "v": IndexOption("number", may_differ=True, is_portable=False),
    "key": IndexOption("object"),
    "name": IndexOption("string"),
    "background": IndexOption("bool", may_differ=True, is_portable=False),
    "unique": IndexOption("bool", is_flag=True),
    "hidden": IndexOption("boolean", is_flag=True, is_mutable=True, may_differ=True),
    "partialFilterExpression": IndexOption("object", identifies=True),
    "sparse": IndexOption("bool", is_flag=True),
    "expireAfterSeconds": IndexOption("any", is_mutable=True),
    "storageEngine": IndexOption("any"),
    "weights": IndexOption("weights"),
    "default_language": IndexOption("string"),
    "language_override": IndexOption("string"),
    "textIndexVersion": IndexOption("number", "text"),
    "2dsphereIndexVersion": IndexOption("number", "2dsphere"),
    "bits": IndexOption("number", "2d"),
    "min": IndexOption("number", "2d"),
    "max": IndexOption("number", "2d"),
    "bucketSize": IndexOption("number"),
    "collation": IndexOption("object", identifies=True),
    "wildcardProjection": IndexOption("any", identifies=True),
    "coarsestIndexedLevel": IndexOption("number", "2dsphere"),
    "finestIndexedLevel": IndexOption("number", "2dsphere"),
    "prepareUnique": IndexOption("bool", is_flag=True, is_mutable=True, may_differ=True),
    "clustered": IndexOption("bool", is_flag=True),
    "dropDups": IndexOption("bool", is_stored=False),
    "ns": IndexOption("any", is_stored=False, is_portable=False),
}
"""In the order in which `listIndexes` shows them."""

_ROWS: Final = sorted(INDEX_OPTIONS.items())
FLAGS: Final = tuple(name for name, row in _ROWS if row.is_flag)
IDENTIFYING: Final = tuple(name for name, row in _ROWS if row.identifies)
MAY_DIFFER: Final = tuple(name for name, row in _ROWS if row.may_differ)
MUTABLE: Final = tuple(name for name, row in _ROWS if row.is_mutable)
MUTABLE_FLAGS: Final = tuple(name for name in MUTABLE if name in FLAGS)
NOT_PORTABLE: Final = tuple(name for name, row in _ROWS if not row.is_portable)


def plain_directions(pattern: Document) -> Document:
    """Return a key pattern as names and plan summaries show it, with 1 or -1 for each number."""
    return {
        name: value if type(value) is str else -1 if float(str(value)) < 0 else 1
        for name, value in pattern.items()
    }
