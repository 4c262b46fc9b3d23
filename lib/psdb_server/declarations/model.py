"""Command declarations: everything about a command except the code that runs it.

A command is declared once, in the module of its family. Each role then binds a handler or a route
to the name (`psdb_server.dispatch.command.bind`). Parsing, authorization, middleware, connection
pools and statistics read the declaration, so a router and a member cannot disagree about a command,
and a new command needs no entry in any other list.

A declaration starts with its kind: `read`, `write`, `ddl` or `control`. These functions supply the
properties that are usual for the kind. Many exceptions reproduce MongoDB's own irregularities.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, Flag, auto
from functools import partial
from typing import Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import Code
from psdb_base.mongodb_versions import OLDEST, Version
from psdb_server.arguments.fields import Field
from psdb_server.auth.rules import INTERNAL, Rule


class Kind(Enum):
    READ = auto()
    """Returns documents or describes collections."""
    WRITE = auto()
    """Inserts, updates or deletes documents."""
    DDL = auto()
    """Changes the definition or placement of collections."""
    CONTROL = auto()
    """Concerns servers, sessions, accounts or settings."""


class Role(Flag):
    """The servers that know a command. The others answer CommandNotFound (59)."""

    ROUTER = auto()
    SHARD = auto()
    """Includes a standalone server and the members of a plain replica set."""
    CONFIG = auto()
    MEMBER = SHARD | CONFIG
    ALL = ROUTER | MEMBER


_NO_ROLE: Final = Role(0)


class InTransaction(Enum):
    REFUSED = auto()
    SESSIONLESS = auto()
    """Refused with another message, because MongoDB runs the command outside any session."""
    STATEMENT = auto()
    ENDS = auto()
    """Commits, aborts or prepares the transaction."""


class Resend(Enum):
    """Whether a server may send a command again when it does not know the outcome."""

    NEVER = auto()
    IDEMPOTENT = auto()
    """Only if the server itself issued it: a second run has no further effect."""
    ALWAYS = auto()


class Direct(Enum):
    """How a shard restricts a client that bypasses the routers."""

    ALLOWED = auto()
    DATA = auto()
    """Refused for the cluster's namespaces once the cluster has had two shards."""
    DDL = auto()
    """Always refused for the cluster's namespaces."""
    REFUSED = auto()


class FirstError(Enum):
    """Which fault MongoDB reports if a request has several."""

    ARGUMENTS = auto()
    """The command's own arguments, in their order."""
    OPTIONS = auto()
    """Any other argument before the first field."""
    GENERIC = auto()
    """A generic argument, such as `maxTimeMS`."""
    DATABASE = auto()
    """The first field, a generic argument, and then a database other than `admin`."""


class _Named(Struct, frozen=True):
    name: str
    help: str
    """One line, for `listCommands`."""
    fields: tuple[Field, ...] = ()
    """The arguments other than the first field and the generic arguments."""


class Declaration(_Named, frozen=True, kw_only=True):
    """The properties of a command, which are the same for every role."""

    kind: Kind
    rule: Rule
    """The required privileges, from which the targets of a request also follow."""

    # Availability
    roles: Role = Role.ALL
    since: Version = OLDEST
    """The first MongoDB version that has it."""
    code_before: Code = Code.COMMAND_NOT_FOUND
    """The error of the versions before `since`."""
    lowercase: bool = False
    """The name may also be written in lowercase."""
    admin_only: bool = False
    """Raises Unauthorized (13) on any database other than `admin`."""
    test_only: bool = False
    """Exists only with `enableTestCommands`."""
    direct: Direct = Direct.ALLOWED
    routed_on: Role = _NO_ROLE
    """The members of a cluster that leave it to a router, since it concerns a cluster's setting."""
    unrouted_code: int = Code.NOT_IMPLEMENTED
    """The error with which they refuse a direct client, whatever its privileges."""
    api_v1: bool = False
    """Belongs to Stable API version 1."""
    unstable: tuple[str, ...] = ()
    """The fields that `apiStrict` rejects. `a.b` is a field of the documents in `a`."""

    # Arguments
    target: str = "any"
    """The type of the first field, a key of `CHECKS`."""
    names_collection: bool = False
    """The first field names a collection of the request's database, as a string or a symbol."""
    target_path: str = ""
    """MongoDB's name for the first field in errors, if the handler validates that field."""
    alias_of: str | None = None
    """The current name of a command that is declared again under a former one."""
    counts_targets: bool = False
    """A router's `serverStatus` counts it by the number of shards that it reaches."""
    counts_updates: bool = False
    """`serverStatus` counts its pipeline updates and array filters."""
    strict: bool = True
    """Rejects unknown fields."""
    rejects_dollar: bool = False
    """Rejects a collection name with `$`. To other commands, that collection is missing."""
    first_error: FirstError = FirstError.ARGUMENTS
    statements: str = ""
    """The field that holds a batch of statements, each of which has its own result."""
    defers_replacements: bool = False
    """A member leaves large replacements undecoded; see `psdb_server.arguments.replacements`."""
    has_expressions: bool = False
    """Takes filters or pipelines, which may use operators that older versions lack."""
    lists_sessions: bool = False
    """The first field is an array of session ids."""
    on_series: bool = False
    """Concerns a whole collection, so the name of a time series' buckets stands for the series."""
    inspects: bool = False
    """Is not a read, but accepts the collections that are derived for reads."""
    raw_data: bool = False
    """Accepts `rawData`."""
    query_settings: bool = False
    """Has a query shape to which `setQuerySettings` applies."""

    # Replication
    writes: bool = False
    """Requires the primary, and replies only when the log that it saw or wrote is committed."""
    changes_setting: bool = False
    """Stores a setting of the replica set, which a member refuses while it runs as a standalone."""
    has_output: Callable[[Document], bool] | None = None
    """Finds whether a read stores its result. It receives the body before validation."""
    passes_lock: bool = False
    """Is not blocked by the `fsync` lock despite `writes`: it only reads, or checks the lock."""
    checks_write_block: bool = False
    """Its handler applies a user write block, so that it succeeds if it changes nothing."""
    commits_itself: bool = False
    """Waits for its own commit, and reads nothing that is newer than the last catalog change."""
    may_be_stale: bool = False
    """An internal command whose reply needs no proof that its server is still the primary."""
    empty_reply: Document | None = None
    """The reply if nothing was done, for a command whose `wtimeout` may expire before it runs."""
    secondary_ok: bool = True
    """A secondary runs it regardless of the read preference."""
    read_preference: bool = False
    """A router sends it to the member that the read preference selects, not to the primary."""
    read_concern: bool = False
    """Supports read concern levels other than `local`."""
    snapshot: bool = False
    """Supports the level `snapshot` outside a transaction."""
    write_concern: bool = False

    # Sessions and retries
    in_transaction: InTransaction = InTransaction.REFUSED
    start_refusal: str = ""
    """The error message for `startTransaction`, if it cannot be the first statement."""
    retryable: bool = False
    """Accepts `txnNumber` outside a transaction."""
    resend: Resend = Resend.NEVER
    uses_cursor: bool = False
    """Refers to an open cursor, and so must reach the server that holds it."""

    # Connections
    ends_on_disconnect: bool = False
    """Is interrupted when its client leaves, unless it has output. Other commands finish."""
    urgent: bool = False
    """Gets a pooled connection even if blocked requests hold all ordinary ones."""
    is_hello: bool = False
    """Describes the server, and may wait for a topology change to do so."""
    opens_connection: bool = False
    """Marks a new connection as a client's, whatever the size of the message."""
    op_query: bool = False
    """May be sent as OP_QUERY."""
    crosses_clusters: bool = False
    """Is accepted from another cluster's server, whose next command then gets a clear error."""

    # Storage and migrations
    uses_others: bool = False
    """A read that may use collections other than the one that its first field names."""
    uses_files: bool = False
    """Works on the files of its collection's storage engine, although it does not write."""
    is_change: Callable[[Document], bool] | None = None
    """Finds whether a request changes stored data, for a command whose `writes` does not say so."""
    needs_shard_key: bool = False
    """Redistributes a collection only if that is sharded already."""
    delays_migration: bool = False
    """Changes indexes or options that a migration copies, so the migration waits for it."""
    awaits_range_deletion: bool = False
    """May wait for a range deletion, which therefore must not wait for it."""

    # Statistics
    op: str = "command"
    """The `op` field of `currentOp` and the profiler."""
    is_query: bool = False
    """Executes a query plan, and counts as a read in the latency statistics."""
    query_fields: tuple[str, ...] = ()
    """The fields of the command, or of a statement, that the slow-query log may keep."""
    quiet: bool = False
    """Is omitted from the slow-query log."""

    @property
    def writes_locally(self) -> bool:
        """Whether its server changes the targets itself, instead of coordinating the shards."""
        return self.writes and Role.SHARD in self.roles

    def stores_result(self, body: Document) -> bool:
        """Return whether a request for this read also writes, as one with `$out` does."""
        return self.has_output is not None and self.has_output(body)

    def changes_files(self, body: Document) -> bool:
        """Return whether a request is impossible on a directory that is opened read-only."""
        if self.is_change is not None:
            return self.is_change(body)
        return self.writes or self.stores_result(body)


read: Final = partial(
    Declaration,
    kind=Kind.READ,
    direct=Direct.DATA,
    secondary_ok=False,
    read_preference=True,
    resend=Resend.ALWAYS,
)
write: Final = partial(
    Declaration,
    kind=Kind.WRITE,
    direct=Direct.DATA,
    raw_data=True,
    writes=True,
    checks_write_block=True,
    write_concern=True,
    in_transaction=InTransaction.STATEMENT,
    retryable=True,
)
ddl: Final = partial(Declaration, kind=Kind.DDL, direct=Direct.DDL, writes=True, write_concern=True)
control: Final = partial(Declaration, kind=Kind.CONTROL)
internal: Final = partial(control, rule=INTERNAL, roles=Role.MEMBER, admin_only=True)
"""A control command that only servers of the cluster may send."""
