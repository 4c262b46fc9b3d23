"""The history of each document since the mistake, in a temporary table.

The steps of all shards are joined by collection and `_id`, so a document keeps one history across
migrations, and across its deletion and a new insert. Only a selected step keeps both its versions.
Of any other, the rule needs just the paths that it changed.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import groupby
from operator import itemgetter
from typing import Final

import orjson
from bson.objectid import ObjectId
from msgspec import Struct, msgpack

from psdb.recovery.undo import paths
from psdb.recovery.undo.paths import Differences, Path
from psdb.recovery.undo.replay import temporary_database
from psdb.recovery.undo.selection import Write
from psdb_base.encoding.bson_codec import decode
from psdb_base.encoding.extjson import from_json
from psdb_base.undo_marks import digest

_OBJECT_ID_FIELD: Final = b"\x07_id\0"
PARTLY_SELECTED: Final = "its transaction is not selected or not known as a whole"
_UNRELATED: Final = "a later write of its _id has no known history, or is on another shard"


def id_of(raw: bytes) -> object:
    """Return the `_id` of a BSON document, if possible without decoding its other fields."""
    if raw.startswith(_OBJECT_ID_FIELD, 4):
        return ObjectId(raw[9:21])
    return decode(raw).get("_id")  # a measurement need not have one


class Step(Struct, array_like=True, gc=False):
    """One write to a document.

    Attributes:
        order: Sorts the writes as they were made, also across shards.
        log: The name of its log.
        mark: The selection of the undo that made it, if any.
        key: The logged document key as JSON; empty for the insert into an unsharded collection.
        before, after: The document as BSON. None if it does not exist, or after `condense`.
        digests: Those of the two versions, after `condense`. Empty stands for None.
        changed: Its `differences`, after `condense`.
    """

    write: Write
    order: bytes
    log: str = ""
    is_selected: bool = True
    in_transaction: bool = False
    mark: str = ""
    key: bytes = b""
    before: bytes | None = None
    after: bytes | None = None
    digests: tuple[bytes, bytes] | None = None
    changed: list[tuple[Path, bytes, bytes]] = []

    @property
    def is_known(self) -> bool:
        """Whether the version before it has a history."""
        return self.write.kind == "insert" or bool(
            self.before or (self.digests and self.digests[0])
        )

    @property
    def ends(self) -> tuple[bytes, bytes]:
        return self.digests or (_digest(self.before), _digest(self.after))

    @property
    def differences(self) -> Differences:
        if self.digests is None:
            return paths.differences(self.before, self.after)
        return {path: (old, new) for path, old, new in self.changed}

    def condense(self, *, is_last: bool) -> None:
        """Discard its versions, except the last of its record."""
        self.changed = [(path, *values) for path, values in self.differences.items()]
        self.digests = self.ends
        self.before, self.after = None, self.after if is_last else None


def _digest(raw: bytes | None) -> bytes:
    return b"" if raw is None else digest(raw)


class Change(Struct, gc=False):
    """The history of one document, from the first selected write to the end of the logs.

    Attributes:
        collection: The present name of its collection.
        identity: The sort key of `_id`.
        group: Documents with the same, nonempty group are linked by selected transactions.
        obstacle: Why it cannot be reversed, whatever its steps are.
    """

    collection: str
    identity: bytes
    steps: list[Step]
    group: str = ""
    obstacle: str = ""

    @property
    def before(self) -> bytes | None:
        return self.steps[0].before

    @property
    def latest(self) -> bytes | None:
        """The version that the logs end with."""
        return self.steps[-1].after

    @property
    def id(self) -> object:
        return id_of(self.before or self.steps[0].after or b"")

    @property
    def key_paths(self) -> list[str]:
        """The fields of the shard key, if any, and `_id`."""
        key = next((one.key for one in reversed(self.steps) if one.key), None)
        return list(from_json(orjson.loads(key))) if key else ["_id"]

    def without_later_steps(self) -> Change:
        return Change(self.collection, self.identity, self.steps[:1])


_decode_step: Final = msgpack.Decoder(Step).decode


class Changes:
    """Takes steps in any order, and returns them by document.

    Attributes:
        unknown: The collection and identity of the documents whose earlier version has no history.
        has_intermediate_versions: Some document has several selected steps.
    """

    def __init__(self) -> None:
        self._table = temporary_database()
        self._table.execute("CREATE TABLE steps (collection, id, ord, selected, txn, step)")
        self.unknown: set[tuple[str, bytes]] = set()
        self.has_intermediate_versions = False
        self._only_deletes = True
        self._groups: dict[str, str] = {}
        self._incomplete: set[str] = set()

    def close(self) -> None:
        self._table.close()

    def add(self, collection: str, identity: bytes, step: Step) -> None:
        transaction = step.write.command if step.is_selected and step.in_transaction else None
        if step.is_selected:
            self._only_deletes &= step.after is None
            if not step.is_known:
                self.unknown.add((collection, identity))
                self._incomplete.update(filter(None, [transaction]))
        row = collection, identity, step.order, step.is_selected, transaction, msgpack.encode(step)
        self._table.execute("INSERT INTO steps VALUES (?, ?, ?, ?, ?, ?)", row)

    def sort(self, incomplete: Iterable[str]) -> None:
        """List the documents in the order in which to reverse them, once the selected steps are in.

        That is the newest first, since an older version may need a unique key that a newer one
        holds. Deleted documents cannot conflict with each other, and keep their natural order.

        Args:
            incomplete: The transactions that have further writes than the selected ones.
        """
        table = self._table
        table.execute("CREATE INDEX by_document ON steps (collection, id, ord)")
        self._link_transactions()
        self._incomplete = set(map(self._group_of, self._incomplete.union(incomplete)))
        table.create_function("group_of", 1, self._group_of)
        direction = "ASC" if self._only_deletes else "DESC"
        table.execute(
            "CREATE TABLE documents AS SELECT * FROM ("  # noqa: S608
            "SELECT collection, id, count(*) AS steps, max(ord) AS last, "
            "CASE WHEN max(txn) NOT NULL THEN group_of(max(txn)) END AS grp "
            "FROM steps WHERE selected GROUP BY collection, id) "
            f"ORDER BY iif(grp ISNULL, last, max(last) OVER (PARTITION BY grp)) {direction}, "
            f"grp, last {direction}"
        )
        repeated = table.execute("SELECT 1 FROM documents WHERE steps > 1").fetchone()
        self.has_intermediate_versions = bool(repeated)

    def _link_transactions(self) -> None:
        """Join the transactions that have written one document, which returns only as a whole."""
        rows = self._table.execute(
            "SELECT group_concat(DISTINCT txn) FROM steps WHERE txn NOT NULL "
            "GROUP BY collection, id HAVING count(DISTINCT txn) > 1"
        )
        for (names,) in rows:
            first, *others = map(self._group_of, names.split(","))
            self._groups |= {other: first for other in others if other != first}

    def _group_of(self, transaction: str) -> str:
        passed = []
        while transaction in self._groups:
            passed.append(transaction)
            transaction = self._groups[transaction]
        self._groups |= dict.fromkeys(passed, transaction)
        return transaction

    def of(self, collections: Iterable[str]) -> Iterator[Change]:
        """Yield the changes of some collections in the order in which to reverse them."""
        rows = self._table.execute(
            "SELECT collection, id, grp, step FROM documents CROSS JOIN steps "
            "USING (collection, id) WHERE documents.collection IN (SELECT value FROM json_each(?)) "
            "ORDER BY documents.rowid, ord",
            [orjson.dumps(list(collections)).decode()],
        )
        for (collection, identity, group), steps in groupby(rows, itemgetter(0, 1, 2)):
            if (collection, identity) not in self.unknown:
                obstacle = PARTLY_SELECTED if group in self._incomplete else ""
                blank = Change(collection, identity, [], group or "", obstacle)
                yield from _histories(blank, (_decode_step(row[3]) for row in steps))


def _histories(blank: Change, steps: Iterable[Step]) -> list[Change]:
    """Assign the steps with one `_id` to their documents, of which each shard can have one."""
    found: list[Change] = []
    for step in steps:
        fitting = [one for one in found if step.is_known and one.steps[-1].ends[1] == step.ends[0]]
        # Of several deleted documents, an undo has put back the one with these bytes.
        fitting.sort(key=lambda one: one.steps[0].ends[0] != step.ends[1])
        if fitting:
            fitting[0].steps.append(step)
        elif step.is_selected:
            found.append(
                Change(blank.collection, blank.identity, [step], blank.group, blank.obstacle)
            )
        if not step.is_selected and not (fitting and (step.mark or step.write.kind == "update")):
            for other in found:
                if not fitting or other is not fitting[0]:
                    other.obstacle = _UNRELATED
    return found
