"""The account store: users and roles in `admin.system.users` and `admin.system.roles`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_server.auth.accounts import Account, Name, effective_roles, names_in
from psdb_shardsvr.catalog.local_catalog import LocalCatalog
from psdb_shardsvr.core.storage import Storage
from psdb_store.records.states import Committed, State

if TYPE_CHECKING:
    from psdb_server.dispatch.operations import Operation
    from psdb_store.records.collection import Collection
    from psdb_store.records.record import Record
    from psdb_store.write_unit import WriteUnit

USERS: Final = "system.users"
ROLES: Final = "system.roles"
_SCHEMA: Final[Document] = {"_id": "authSchema", "currentVersion": 5}
"""The auth schema document, without which `mongorestore` refuses to restore a dump's users."""
_MANY: Final = 1_000_000


def _key(name: Name) -> bytes:
    return order.key(name.identifier)


class AccountStore:
    """A member's implementation of `psdb_server.auth.accounts.Accounts`.

    A cached account is valid as long as the records that it was built from are unchanged.
    """

    def __init__(self, storage: Storage, catalog: LocalCatalog, *, committed: bool = False) -> None:
        self._storage = storage
        self._catalog = catalog
        self._reads_committed = committed

    def for_read(self, op: Operation) -> AccountStore:
        """Return the store at an operation's read concern.

        The `operationTime` of a `majority` read is the commit point. Routers compare it with that
        of a secondary, so the reply must reflect no later change.
        """
        return AccountStore(self._storage, self._catalog, committed=op.committed)

    # -- reading ---------------------------------------------------------------------------------

    def _state(self, kind: str) -> State | None:
        engine = self._storage.engine
        collection = engine.collection("admin", kind)
        if collection is None or not self._reads_committed:
            return collection
        return Committed(collection, engine.versions)

    def _record(self, kind: str, key: bytes) -> Record | None:
        state = self._state(kind)
        return None if state is None else state.by_id(key)

    def get(self, kind: str, name: Name) -> Document | None:
        """Return the document of a user or role."""
        record = self._record(kind, _key(name))
        return None if record is None else dict(record.document())

    def role(self, name: Name) -> Document | None:
        """Return the document of a user-defined role."""
        return self.get(ROLES, name)

    def all(self, kind: str, db: str | None = None) -> list[Document]:
        """Return the users or roles, optionally of one database, sorted by `_id`."""
        if (state := self._state(kind)) is None:
            return []
        found = [dict(record.document()) for record in state.scan(None, _MANY)]
        mine = [document for document in found if db is None or document["db"] == db]
        return sorted(mine, key=lambda document: str(document["_id"]))

    async def document(self, name: Name) -> Document | None:
        """Return a user's document, including the credentials."""
        return self.get(USERS, name)

    async def account(self, name: Name) -> Account | None:
        """Return a user's current roles and privileges, or None if the user does not exist."""
        record = self._record(USERS, _key(name))
        if record is None:
            return None
        basis: list[tuple[str, bytes, Record | None]] = [(USERS, _key(name), record)]

        def lookup(role: Name) -> Document | None:
            found = self._record(ROLES, _key(role))
            basis.append((ROLES, _key(role), found))
            return None if found is None else found.document()

        document = record.document()
        roles = names_in(document)
        return Account(name, roles, effective_roles(roles, lookup), document.get("userId"), basis)

    cached_account = account

    def is_current(self, account: Account) -> bool:
        """Return whether the user and role records behind an account are unchanged."""
        basis: list[tuple[str, bytes, Record | None]] = account.basis
        return all(self._record(kind, key) is record for kind, key, record in basis)

    def changed(self) -> None:
        """Do nothing: cached accounts are validated against the records on each use."""

    async def is_empty(self) -> bool:
        """Return whether no user exists."""
        collection = self._storage.engine.collection("admin", USERS)
        return collection is None or not collection.count

    # -- writing ---------------------------------------------------------------------------------

    async def ready(self, kind: str) -> Collection:
        """Return the users or roles collection ready for writing, creating it if necessary."""
        versions = await self._collection("system.version")
        if versions.by_id(order.key(_SCHEMA["_id"])) is None:
            with self.unit() as unit:
                unit.put(versions, _SCHEMA)
        return await self._collection(kind)

    async def _collection(self, kind: str) -> Collection:

        if self._storage.engine.collection("admin", kind) is None:
            await self._catalog.create_if_missing("admin", kind, {})  # a name reserved from clients
        return await self._catalog.for_write("admin", kind)

    @contextmanager
    def unit(self) -> Iterator[WriteUnit]:
        """Open a write unit that commits at the end of the block. Do not await inside it."""
        with self._storage.engine.unit() as unit:
            yield unit
            unit.commit()
