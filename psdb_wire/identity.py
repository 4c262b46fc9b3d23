"""Which server has answered, and whether it is the expected one.

An address proves nothing: containers reuse addresses while old DNS answers are still cached. Every
connection between servers is therefore opened with an `Expected` cluster, shard, set and member.
The server states its `Identity` in `hello`, and a mismatch closes the connection before the login
or any command. This guards against accidents, and is no substitute for a key.

A server of another engine states no identity. It is accepted, unless its set has another name.
"""

from __future__ import annotations

from typing import Final

import msgspec
from bson.objectid import ObjectId

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError

FIELD: Final = "serverIdentity"
"""The field of `internalClient` that requests the identity, and that of the reply which has it."""
CONFIG_SERVERS: Final = "config"
"""The `shard` of a config server."""
NO_SHARD: Final = "nor any other"
"""The end of the error for a server that belongs to no shard."""


class Identity(msgspec.Struct, frozen=True, omit_defaults=True, rename="camel"):
    """A server's names. Each is "" while the server has none.

    Attributes:
        set_name: The value of `--replSet`.
        member: The id of the data directory.
    """

    cluster: str = ""
    shard: str = ""
    set_name: str = ""
    set_id: str = ""
    member: str = ""

    @classmethod
    def of(cls, hello: Document) -> Identity | None:
        """Return the identity in a reply to `hello`, if it has one."""
        try:
            return msgspec.convert(hello.get(FIELD), cls)
        except msgspec.ValidationError:
            return None

    def document(self) -> Document:
        return dict(msgspec.to_builtins(self))


class WrongServerError(MongoError):
    """An address leads to another server than the expected one. No command was sent to it."""

    found = Identity()

    @classmethod
    def of(cls, found: Identity, difference: str) -> WrongServerError:
        error = cls(Code.INCONSISTENT_SHARD_IDENTITY, f"a wrong server answers: {difference}")
        error.found = found
        return error


class Expected(msgspec.Struct):
    """The server that a connection is meant for. An empty name matches any server.

    Attributes:
        cluster: The sender's cluster. It is required of the server only together with `shard`.
        confirmed: The set, or the standalone's directory, that has last proved to be `shard`.
    """

    cluster: ObjectId | None = None
    shard: str = ""
    set_name: str = ""
    set_id: str = ""
    member: str = ""
    confirmed: str = ""

    def check_hello(self, hello: Document) -> None:
        """Raise WrongServerError unless the expected server has sent this reply."""
        found = Identity.of(hello)
        if found is None:
            self.check(Identity(set_name=hello.get("setName", self.set_name), member=self.member))
            return
        self.check(found)
        origin = found.set_id or found.member
        has_data = hello.get("isWritablePrimary") or hello.get("secondary") or not self.set_name
        if found.shard:
            self.confirmed = origin
        elif self.shard and has_data:
            # Arbiters and new members do not know their shard. A shard that was just removed has
            # forgotten it, but must still report to a router that its routing table is stale.
            if not origin or origin != self.confirmed:
                raise WrongServerError.of(found, f"it is not shard {self.shard}, {NO_SHARD}")

    def check(self, found: Identity) -> None:
        if difference := self._difference(found):
            raise WrongServerError.of(found, difference)

    def _difference(self, found: Identity) -> str:
        if self.set_name and not found.set_name:
            return "it is not running with --replSet"
        if self.set_name and found.set_name != self.set_name:
            return f"it is of replica set {found.set_name}, not {self.set_name}"
        if self.set_id and found.set_id not in ("", self.set_id):
            return f"replica set IDs do not match, ours: {self.set_id}; its: {found.set_id}"
        if self.member and found.member != self.member:
            return "it has another data directory"
        if self.shard and self.cluster and found.cluster not in ("", str(self.cluster)):
            return f"it belongs to cluster {found.cluster}, not {self.cluster}"
        if self.shard and found.shard not in ("", self.shard):
            return f"it is of shard {found.shard}, not {self.shard}"
        return ""
