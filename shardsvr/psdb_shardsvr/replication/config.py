"""Parsing and validation of the replica set configuration.

The configuration is stored in log entries of kind `config`. The stored form has two fields
that clients do not see. `memberIds` maps each `_id` to the id of that member's data directory. A
server whose directory was emptied is thus a new member, even at the same address. `fork` exists
once a reconfiguration was forced. Field names, limits and messages follow MongoDB's manual
("Replica Set Configuration").
"""

from __future__ import annotations

from collections import Counter
from functools import lru_cache
from typing import Final

from bson.int64 import Int64
from bson.objectid import ObjectId
from msgspec import Struct, structs

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.addresses import is_loopback
from psdb_base.limits import VOTERS_MAX
from psdb_server.arguments.fields import CHECKS, Field, FieldSet, is_number
from psdb_shardsvr.replication.member_config import MemberConfig, bad_value

MEMBERS_MAX: Final = 50
MEMBER_IDS: Final = "memberIds"
NO_LINEAGE: Final = -1
"""The lineage of a log that does not reach the configuration of the member's incarnation."""

_CONFIG_FIELDS: Final = FieldSet(
    "ReplSetConfig",
    (
        Field("_id", "string", required=True),
        Field("version", "int"),
        Field("term", "int"),
        Field("configsvr", "bool"),
        Field("protocolVersion", "int"),
        Field("writeConcernMajorityJournalDefault", "bool"),
        Field("members", "objects", required=True),
        Field("settings", "object"),
        Field(MEMBER_IDS, "object"),
        Field("fork", "object"),
    ),
)
_SETTINGS_FIELDS: Final = FieldSet(
    "ReplSetConfigSettings",
    (
        Field("chainingAllowed", "safe bool"),
        Field("heartbeatIntervalMillis", "int"),
        Field("heartbeatTimeoutSecs", "int"),
        Field("electionTimeoutMillis", "int"),
        Field("catchUpTimeoutMillis", "int"),
        Field("catchUpTakeoverDelayMillis", "int"),
        Field("getLastErrorDefaults", "object"),
        Field("getLastErrorModes", "object"),
        Field("replicaSetId"),
    ),
)
_SETTINGS_DEFAULTS: Final[Document] = {
    "chainingAllowed": True,
    "heartbeatIntervalMillis": 2000,
    "heartbeatTimeoutSecs": 10,
    "electionTimeoutMillis": 1000,
    "catchUpTimeoutMillis": -1,
    "catchUpTakeoverDelayMillis": 30000,
    "getLastErrorModes": {},
    "getLastErrorDefaults": {"w": 1, "wtimeout": 0},
}
_FORK_FIELDS: Final = FieldSet(
    "Fork",
    tuple(Field(name, "int", required=True) for name in ("incarnation", "parent", "term", "index")),
)


class Fork(Struct, frozen=True):
    """Where a forced reconfiguration started an incarnation of the set.

    Attributes:
        incarnation: Its number. That of a set that was never forced is 0.
        parent: The incarnation that it continues, or `NO_LINEAGE`.
        term, index: The last entry of the parent that the seed had.
    """

    incarnation: int
    parent: int
    term: int
    index: int

    @classmethod
    def parse(cls, document: Document | None) -> Fork | None:
        return None if document is None else cls(**_FORK_FIELDS.parse(document))

    def document(self) -> Document:
        return {name: Int64(value) for name, value in structs.asdict(self).items()}

    def continues(self, lineage: int, position: tuple[int, int]) -> bool:
        """Return whether the seed had all committed entries of a log that ends at `position`."""
        return lineage == self.parent != NO_LINEAGE and position <= (self.term, self.index)


def group_name(set_id: object, incarnation: int) -> str:
    """Return the name of an incarnation's Raft group."""
    return f"{set_id}/{incarnation}" if incarnation else str(set_id)


@lru_cache(maxsize=16)
def split_group(group: str) -> tuple[str, int]:
    """The inverse of `group_name`. Every Raft message needs it."""
    set_id, _, incarnation = group.partition("/")
    return set_id, int(incarnation) if incarnation.isdecimal() else 0


class ReplSetConfig(Struct, frozen=True):
    """A validated replica set configuration.

    Attributes:
        version: Increases with each change.
        term: The term of the leader that logged it, or -1 if it was forced.
        set_id: Generated once, by `replSetInitiate`.
        members: In the order given by the client.
        settings: The given settings merged with the defaults.
        configsvr: The set is a cluster's config server replica set.
        fork: The start of this incarnation, if a reconfiguration was ever forced.
    """

    name: str
    version: int
    term: int
    set_id: ObjectId | None
    members: tuple[MemberConfig, ...]
    settings: Document
    configsvr: bool = False
    fork: Fork | None = None

    # -- parsing ---------------------------------------------------------------------------------

    @classmethod
    def parse(cls, document: Document) -> ReplSetConfig:
        """Validate a document on its own, without regard to the current configuration.

        Raises InvalidReplicaSetConfig (93).
        """
        try:
            return cls._parse(document)
        except MongoError as error:
            raise MongoError(Code.INVALID_REPLICA_SET_CONFIG, error.message) from error

    @classmethod
    def _parse(cls, document: Document) -> ReplSetConfig:
        given = _CONFIG_FIELDS.parse(document)
        if not given["_id"]:
            raise bad_value("Replica set configuration must have non-empty '_id' field")
        version = given.get("version", 1)
        if not 1 <= version <= 2**31 - 1:
            raise bad_value(f"BSON field 'version' value must be >= 1, actual value '{version}'")
        if given.get("protocolVersion", 1) != 1:
            raise bad_value(
                f"Support for replication protocol version {given['protocolVersion']} was removed "
                "in MongoDB 4.0. Downgrade to MongoDB version 3.6 and upgrade your protocol "
                "version to 1 before upgrading your MongoDB version"
            )
        if given.get("writeConcernMajorityJournalDefault", True) is not True:
            raise bad_value("writeConcernMajorityJournalDefault: false is not supported by PSDB")
        ids = given.get(MEMBER_IDS, {})
        settings, set_id = _parse_settings(given.get("settings", {}))
        members = tuple(
            MemberConfig.parse(row, str(ids.get(str(row.get("_id")), "")))
            for row in given["members"]
        )
        config = cls(
            given["_id"],
            version,
            given.get("term", -1),
            set_id,
            members,
            settings,
            given.get("configsvr", False),
            Fork.parse(given.get("fork")),
        )
        config._check()
        return config

    def _check(self) -> None:
        """Check the constraints that span members."""
        count = len(self.members)
        if not 1 <= count <= MEMBERS_MAX:
            raise bad_value(
                f"Replica set configuration contains {count} members, but must have at least 1 and "
                f"no more than  {MEMBERS_MAX}"
            )
        self._check_unique()
        votes = sum(member.votes for member in self.members)
        if votes > VOTERS_MAX:
            raise bad_value(
                f"Replica set configuration contains {votes} voting members, but must be at least "
                f"1 and no more than {VOTERS_MAX}"
            )
        if not votes:
            raise bad_value("Replica set configuration must contain at least 1 voting member")
        if not any(member.priority > 0 for member in self.members):
            raise bad_value(
                "Replica set configuration must contain at least one non-arbiter member with "
                "priority > 0"
            )
        self._check_modes()
        self._check_horizons()
        used = "replica set configurations being used for config servers"
        if self.configsvr and any(member.is_arbiter for member in self.members):
            raise bad_value(f"Arbiters are not allowed in {used}")
        if self.configsvr and any(member.delay_seconds for member in self.members):
            raise bad_value(f"Members in {used} cannot have a non-zero secondaryDelaySecs")

    def _check_horizons(self) -> None:
        names = Counter(name for member in self.members for name in member.horizons)
        if missing := sorted(name for name, count in names.items() if count < len(self.members)):
            raise bad_value(
                "Saw a replica set member with a different horizon mapping than the others.  The "
                f"following horizons were not universally present: {', '.join(missing)}"
            )
        hosts = Counter(host for row in self.members for host in (row.host, *row.horizons.values()))
        if repeated := sorted(host for host, count in hosts.items() if count > 1):
            raise bad_value(
                "The following hostnames are not unique across all horizons and host "
                f"specifications in the replica set: {', '.join(repeated)}"
            )

    def _check_unique(self) -> None:
        for place, member in enumerate(self.members):
            for other_place in range(place):
                other = self.members[other_place]
                if member.id == other.id:
                    raise bad_value(
                        f"Found two member configurations with same _id field, members."
                        f"{other_place}._id == members.{place}._id == {member.id}"
                    )
                if member.host == other.host:
                    raise bad_value(
                        f"Found two member configurations with same host field, members."
                        f"{other_place}.host == members.{place}.host == {member.host}"
                    )
        local = [member.host for member in self.members if is_loopback(member.host)]
        if local and len(local) != len(self.members):
            raise bad_value(
                "Either all host names in a replica set configuration must be localhost "
                f"references, or none must be; found {len(local)} out of {len(self.members)}"
            )

    def _check_modes(self) -> None:
        for mode, constraints in self.settings["getLastErrorModes"].items():
            if mode in ("majority", "$majority") or mode.startswith("$"):
                raise bad_value(f"Write concern mode '{mode}' is reserved")
            rows = CHECKS["object"](constraints, f"settings.getLastErrorModes.{mode}")
            for tag, least in rows.items():
                if not is_number(least) or int(least) <= 0:
                    raise bad_value(
                        f"Value of settings.getLastErrorModes.{mode}.{tag} must be positive, but "
                        f"found {least}"
                    )
                values = {member.tags[tag] for member in self.members if tag in member.tags}
                if not values:
                    raise MongoError(
                        Code.NO_SUCH_KEY, f"Replica set configuration has no tag '{tag}'"
                    )

    # -- serialization ---------------------------------------------------------------------------

    def document(self, *, internal: bool = False) -> Document:
        """Return the document that clients see or, if `internal`, the one stored in the log."""
        settings: Document = {
            name: dict(value) if type(value) is dict else value
            for name, value in self.settings.items()
        }
        if self.set_id is not None:
            settings["replicaSetId"] = self.set_id
        document: Document = {
            "_id": self.name,
            "version": self.version,
            **({} if self.term < 0 else {"term": int(self.term)}),
            "members": [member.document(internal=internal) for member in self.members],
        }
        if self.configsvr:
            document["configsvr"] = True
        document |= {
            "protocolVersion": Int64(1),
            "writeConcernMajorityJournalDefault": True,
            "settings": settings,
        }
        if internal:
            document[MEMBER_IDS] = {
                str(member.id): member.member_id for member in self.members if member.member_id
            }
            if self.fork is not None:
                document["fork"] = self.fork.document()
        return document

    # -- lookups ---------------------------------------------------------------------------------

    @property
    def incarnation(self) -> int:
        return 0 if self.fork is None else self.fork.incarnation

    @property
    def group(self) -> str:
        """The name of the Raft group in which this configuration is valid."""
        return group_name(self.set_id, self.incarnation)

    @property
    def voters(self) -> list[MemberConfig]:
        return [member for member in self.members if member.is_voter]

    @property
    def majority(self) -> int:
        """The number of voters that form a majority."""
        return len(self.voters) // 2 + 1

    @property
    def data_members(self) -> list[MemberConfig]:
        return [member for member in self.members if not member.is_arbiter]

    @property
    def depends_on_arbiters(self) -> bool:
        """Whether MongoDB's implicit default write concern would be `w: 1`, not a majority."""
        votes = sum(member.votes for member in self.members)
        arbiters = len(self.members) - len(self.data_members)
        return bool(arbiters) and votes - arbiters <= votes // 2 + 1

    def by_member_id(self, member_id: str) -> MemberConfig | None:
        for member in self.members:
            if member.member_id == member_id:
                return member
        return None

    def by_host(self, host: str) -> MemberConfig | None:
        for member in self.members:
            if member.host == host:
                return member
        return None


def _parse_settings(document: Document) -> tuple[Document, ObjectId | None]:
    given = _SETTINGS_FIELDS.parse(document)
    set_id = given.pop("replicaSetId", None)
    if set_id is not None and type(set_id) is not ObjectId:
        raise bad_value("replicaSetId field value of settings must be an ObjectId")
    for name in ("heartbeatIntervalMillis", "heartbeatTimeoutSecs", "electionTimeoutMillis"):
        if given.get(name, 1) <= 0:
            raise bad_value(f"BSON field '{name}' value must be > 0, actual value '{given[name]}'")
    if not given.get("chainingAllowed", True):
        given["chainingAllowed"] = False  # members replicate from the primary in any case
    defaults = given.get("getLastErrorDefaults")
    if defaults is not None and dict(defaults) != {"w": 1, "wtimeout": 0}:
        raise bad_value(
            "Default write concerns set with settings.getLastErrorDefaults are no longer "
            "supported. Use the setDefaultRWConcern command instead."
        )
    settings = {**_SETTINGS_DEFAULTS, **given}
    return settings, set_id
