"""One element of a replica set configuration's `members`, and the rules for it alone."""

from __future__ import annotations

from typing import Final

from bson.int64 import Int64
from msgspec import Struct, field

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.addresses import host_name
from psdb_query.describe import text_of, type_name
from psdb_server.arguments.fields import CHECKS, Field, FieldSet

TEMPORARY_VOTE: Final = "psdbTemporaryVote"
"""Marks a member that votes only to hand its entries over; see `forced`."""
PRIORITY_MAX: Final = 1000
DELAY_SECONDS_MAX: Final = 366 * 86_400
_DEFAULT_HORIZON: Final = "__default"

_FIELDS: Final = FieldSet(
    "MemberConfig",
    (
        Field("_id", "int", required=True),
        Field("host", "string", required=True),
        Field("arbiterOnly", "safe bool"),
        Field("buildIndexes", "safe bool"),
        Field("hidden", "safe bool"),
        Field("horizons", "object"),
        Field("newlyAdded", "safe bool"),
        Field("priority", "number"),
        Field("tags", "object"),
        Field("secondaryDelaySecs", "int"),
        Field("votes", "number"),
    ),
)


class MemberConfig(Struct, frozen=True):
    """A member's entry in the configuration.

    Attributes:
        id: The `_id` field.
        host: `name:port`.
        votes: The configured number of votes, 0 or 1, regardless of `newly_added`.
        newly_added: The member does not vote until it has caught up.
        member_id: The id of the member's data directory, or "" while unknown.
        is_arbiter: The member is a witness; see `witness`.
        delay_seconds: The member applies an entry this long after the primary wrote it.
        horizons: The member's address in each other network, by the name of that network.
    """

    id: int
    host: str
    hidden: bool = False
    priority: float = 1
    tags: Document = field(default_factory=dict)
    votes: int = 1
    newly_added: bool = False
    member_id: str = ""
    is_arbiter: bool = False
    delay_seconds: int = 0
    horizons: dict[str, str] = field(default_factory=dict)

    @classmethod
    def parse(cls, row: Document, member_id: str) -> MemberConfig:
        """Validate a member's document. Raises MongoError."""
        try:
            member = cls._parse(_FIELDS.parse(row), member_id)
        except MongoError as error:
            reason = f"member: {text_of(row)} :: caused by :: {error.message}"
            raise MongoError(error.code, reason) from error
        if member.is_arbiter and member.tags:
            raise bad_value("Cannot set tags on arbiters.")
        if member.is_arbiter and member.priority:
            raise bad_value(
                f"Member {member.host} is an arbiter but has priority {member.priority:g}. "
                "Arbiter priority must be 0."
            )
        return member

    @classmethod
    def _parse(cls, given: Document, member_id: str) -> MemberConfig:
        if given.get("buildIndexes", True) is False:
            raise bad_value("buildIndexes: false is not supported by PSDB")
        for tag, value in given.get("tags", {}).items():
            CHECKS["string"](value, f"tags.{tag}")
        host, is_arbiter = _address(given["host"]), given.get("arbiterOnly", False)
        priority = float(given.get("priority", 1))
        return cls(
            id=_in_range("_id", given["_id"], 255),
            host=host,
            hidden=given.get("hidden", False),
            priority=0 if is_arbiter and priority == 1 else priority,
            tags=dict(given.get("tags", {})),
            votes=int(given.get("votes", 1)),
            newly_added=given.get("newlyAdded", False),
            member_id=member_id,
            is_arbiter=is_arbiter,
            delay_seconds=_in_range(
                "secondaryDelaySecs", given.get("secondaryDelaySecs", 0), DELAY_SECONDS_MAX
            ),
            horizons=_horizons(given["horizons"], host) if "horizons" in given else {},
        )

    def __post_init__(self) -> None:
        priority = self.priority
        if self.votes not in (0, 1):
            raise bad_value(f"votes field value is {self.votes} but must be 0 or 1")
        if not 0 <= priority <= PRIORITY_MAX:
            raise bad_value(
                f"Member priority must be between 0 and {PRIORITY_MAX}, found {priority:g}"
            )
        if self.is_arbiter and not self.votes:
            raise bad_value("Arbiter must vote (cannot have 0 votes)")
        if priority and self.hidden:
            raise bad_value("priority must be 0 when hidden=true")
        if priority and not self.votes:
            raise bad_value(f"priority must be 0 when non-voting (votes:0), found {priority:g}")
        if priority and self.delay_seconds:
            raise bad_value("priority must be 0 when secondaryDelaySecs is used")

    @property
    def is_voter(self) -> bool:
        """Whether the member currently votes."""
        return self.votes == 1 and not self.newly_added and bool(self.member_id)

    def address_in(self, horizon: str) -> str:
        """Return the member's address in a horizon; "" is the default one."""
        return self.horizons.get(horizon, self.host)

    def horizon_of(self, server_name: str) -> str:
        """Return the horizon of a client that connected to this member by a host name."""
        for horizon, address in self.horizons.items():
            if host_name(address) == server_name.lower():
                return horizon
        return ""

    def document(self, *, internal: bool) -> Document:
        """Return the member's document, with the fields in MongoDB's order."""
        row: Document = {
            "_id": self.id,
            "host": self.host,
            "arbiterOnly": self.is_arbiter,
            "buildIndexes": True,
            "hidden": self.hidden,
            "priority": float(self.priority),
            "tags": dict(self.tags),
            **({"horizons": dict(self.horizons)} if self.horizons else {}),
            "secondaryDelaySecs": Int64(self.delay_seconds),
            "votes": self.votes,
        }
        if internal and self.newly_added:
            row["newlyAdded"] = True
        return row


def _address(given: str) -> str:
    """Return an address with its port."""
    name, _, port = given.rpartition(":")
    if not name:
        name, port = given, "27017"
    if not name or not port.isdecimal() or not 0 < int(port) < 65536:
        raise bad_value(f"Invalid host in replica set configuration: {given}")
    return f"{name}:{port}"


def _in_range(name: str, value: int, most: int) -> int:
    if not 0 <= value <= most:
        bound = ">= 0" if value < 0 else f"<= {most}"
        raise bad_value(f"BSON field '{name}' value must be {bound}, actual value '{value}'")
    return value


def _horizons(given: Document, host: str) -> dict[str, str]:
    if not given:
        raise bad_value("The horizons field cannot be empty, if present.")
    horizons, names = {}, {host_name(host)}
    for horizon, address in sorted(given.items()):
        if type(address) is not str:
            kind = type_name(address)
            raise bad_value(f"horizons.{horizon} field has non-string value of type {kind}")
        if not horizon:
            raise bad_value("Horizons cannot have empty names")
        if horizon == _DEFAULT_HORIZON:
            raise bad_value(f'Horizon name "{horizon}" is reserved for internal mongodb usage')
        horizons[horizon] = _address(address)
        if (name := host_name(horizons[horizon])) in names:
            raise bad_value(f'Duplicate horizon member found "{name}".')
        names.add(name)
    return horizons


def bad_value(message: str) -> MongoError:
    return MongoError(Code.BAD_VALUE, message)
