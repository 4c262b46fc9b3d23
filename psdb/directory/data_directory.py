"""Classification of a data directory, for every entry point and tool.

A server starts only on a directory that is empty or whole, and that holds its kind of deployment.
It would otherwise present a part of the data as all of it, or create an empty cluster next to the
user's data. Classification only reads. If a directory holds several kinds, each command opens its
own. Unrelated files, such as `lost+found`, are ignored.
"""

from __future__ import annotations

import asyncio
import enum
import re
import shlex
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, Literal

from msgspec import Struct, field

from psdb.directory import cluster_file, roster
from psdb.directory.key_file import is_key
from psdb.terminal.errors import CommandError, UsageError
from psdb_base.errors import MongoError
from psdb_store.damaged_member import healable_membership
from psdb_store.errors import StorageDamagedError, in_use
from psdb_store.files import inventory
from psdb_store.files.inventory import Inventory
from psdb_store.log import hard_state
from psdb_world.files.file_lock import share_lock
from psdb_world.files.read_only_disk import ReadOnlyDisk

type Kind = Literal["server", "one process", "processes"]

BACKUP_INDEX: Final = "backup.json"
REPAIRING: Final = "repair.incomplete"
"""A file that exists while `psdb repair` makes the members of a cluster agree."""
CONFIG: Final = "config"
_ONE_PROCESS: Final = (CONFIG, "shard0")
_MEMBER_OF_SET: Final = re.compile(r".+-\d+")
_SERVER_FILES: Final = (*inventory.METADATA, inventory.JOURNAL)
_MONGODB_FILES: Final = (
    "WiredTiger",
    "WiredTiger.wt",
    "_mdb_catalog.wt",
    "storage.bson",
    "local.ns",
)
IDENTIFYING_FILES: Final = (
    *inventory.METADATA,
    *_MONGODB_FILES,
    BACKUP_INDEX,
    REPAIRING,
    cluster_file.FILE,
    inventory.RESTORING,
    roster.FILE,
)
"""The files whose presence or content decides what a directory holds."""
_DESCRIPTIONS: Final[dict[Kind, str]] = {
    "server": "the data of a single server: start it with `psdb shardsvr --dbpath {path}` (or "
    "`configsvr`), adding --replSet if it is a replica set member",
    "one process": "a single-process cluster: start it with `psdb up --dbpath {path}`",
    "processes": "a multi-process cluster: start it with `psdb up --dbpath {path}`, adding "
    "--replset if it is a restored replica set, or read it with `psdb.open(…, read_only=True)`",
}
DISK: Final = ReadOnlyDisk()


class State(enum.Enum):
    EMPTY = "empty"
    WHOLE = "whole"
    INCOMPLETE = "incomplete"
    MISMATCHED = "made of parts from another deployment or an earlier time"


class DirectoryError(CommandError):
    """A directory cannot be used. The message gives the reason and the next command to run."""


class Fault(Struct, frozen=True):
    """A reason why a directory is not whole.

    Attributes:
        member: The name of the member whose files are at fault; None if it is not one member.
        is_foreign: The member belongs to another deployment.
        can_heal: The member can start, and copy the data of its replica set.
    """

    member: str | None
    message: str
    state: State = State.INCOMPLETE
    is_foreign: bool = False
    can_heal: bool = False


class Classification(Struct):
    """What a directory holds.

    Attributes:
        names: The subdirectories of all members, present or not; [""] for a single server.
        members: The members whose own files are whole, by name.
    """

    path: Path
    kind: Kind
    names: list[str]
    members: dict[str, Inventory] = field(default_factory=dict)
    faults: list[Fault] = field(default_factory=list)

    @property
    def state(self) -> State:
        if self.faults:
            return self.faults[0].state
        return State.WHOLE if self.members else State.EMPTY

    @property
    def replica_sets(self) -> dict[str, list[str]]:
        """The members that hold copies of the same data, by the name of their set."""
        return by_set(self.names, self.kind)

    @property
    def in_transit(self) -> list[str]:
        """The members whose files are being moved. Their servers complete that at startup."""
        return [
            one for one in self.names if inventory.has_pending_moves(DISK, str(self.path / one))
        ]

    def sound(self, names: list[str]) -> dict[str, Inventory]:
        """Return those of the members that have a log and no fault, the most recent first."""
        faulty = {fault.member for fault in self.faults}
        found = [name for name in names if name in self.members and name not in faulty]
        found.sort(key=lambda name: self.members[name].recency, reverse=True)
        return {name: self.members[name] for name in found if self.members[name].journal.end.index}

    def has_majority(self, names: list[str]) -> bool:
        """Return whether the sound members of a set can elect a primary."""
        sound = self.sound(names)
        config = next((one.membership for one in sound.values()), None)
        if config is None:
            return bool(sound)
        intact = list(sound.values())
        if not any(one.journal.commit or one.manifest["index"] for one in intact):
            # The set was stopped during its initiation, so an empty log has lost nothing.
            faulty = {fault.member for fault in self.faults}
            intact = [self.members[name] for name in self.members.keys() & set(names) - faulty]
        present = {
            one.member["id"] for one in intact if one.member and not one.has_standalone_writes
        }
        voters = [row for row in config["members"] if row["votes"] and not row.get("newlyAdded")]
        lost = [row for row in voters if config["memberIds"].get(str(row["_id"])) not in present]
        elsewhere = max(0, len(config["members"]) - len(names))  # not started by `psdb up`
        return 2 * (len(lost) - elsewhere) < len(voters)

    def refusal(self) -> DirectoryError:
        reasons = "; ".join(fault.message for fault in self.faults)
        return DirectoryError(f"{self.path} is {self.state.value}: {reasons}. {remedy(self.path)}")


def remedy(directory: Path) -> str:
    """Return the advice that ends the refusal of a damaged directory."""
    return (
        "Nothing was changed. Put the right files back, or keep what is intact with "
        f"`psdb repair --dbpath {shlex.quote(str(directory))}` (--dry-run shows the losses first)"
    )


# -- the kind of deployment ------------------------------------------------------------------------


def contains(directory: Path, kind: Kind) -> bool:
    if kind == "server":
        has_files = any((directory / name).exists() for name in _SERVER_FILES)
        return has_files or bool(inventory.data_paths(DISK, str(directory)))
    has_processes = (directory / cluster_file.FILE).exists() or (
        any((directory / name).exists() for name in (cluster_file.KEY_FILE, roster.FILE))
        and bool(_members_of_sets(directory))
    )
    if kind == "processes":
        return has_processes
    return not has_processes and (
        any(contains(directory / name, "server") for name in _ONE_PROCESS)
        or CONFIG in _recorded_members(directory)
    )


def _recorded_members(directory: Path) -> list[str]:
    """Return the members in the roster of a directory that is not itself a member."""
    own = None if contains(directory, "server") else roster.read_copies(DISK, directory, ()).get("")
    return list(own.members) if own else []


def _members_of_sets(directory: Path) -> list[str]:
    names = filter(_MEMBER_OF_SET.fullmatch, DISK.list(str(directory)))
    return [name for name in names if contains(directory / name, "server")]


def servers_in(directory: Path) -> list[str]:
    """Return the subdirectories in which a server has run."""
    names = []
    for name in DISK.list(str(directory)):
        with suppress(PermissionError):  # as for `lost+found`
            if (directory / name / hard_state.NAME).exists():
                names.append(name)
    return names


def has_data(directory: Path) -> bool:
    return any(contains(directory, kind) for kind in _DESCRIPTIONS)


def kind_of(directory: Path) -> Kind:
    """Return the kind of deployment for a tool that works on any. Raises like `_check_usable`."""
    _check_usable(directory)
    # A restored replica set is also a member itself, which may have been started alone.
    is_server = contains(directory, "server") and len(_members_of_sets(directory)) == 1
    for kind in _DESCRIPTIONS if is_server else reversed(_DESCRIPTIONS):
        if contains(directory, kind):
            return kind
    raise DirectoryError(f"{directory} is not a data directory")


def check_readable(directory: Path) -> None:
    """Raise DirectoryError for MongoDB's data, a backup, or an unfinished restore."""
    path = shlex.quote(str(directory))
    if any((directory / name).exists() for name in _MONGODB_FILES):
        raise DirectoryError(
            f"{directory} contains MongoDB's data files, which PSDB cannot read. Nothing was "
            "changed. Start MongoDB on it and run `mongodump --out dump`; then start PSDB with "
            "another --dbpath and run `mongorestore dump`. `psdb sync` migrates a running server"
        )
    for holder in (directory, directory.parent):
        if (holder / inventory.RESTORING).exists():
            raise DirectoryError(
                f"{holder} is incomplete: a restore into it did not finish. Run "
                f"`psdb restore BACKUP --dbpath {shlex.quote(str(holder))}` again"
            )
    if (directory / BACKUP_INDEX).exists():
        raise DirectoryError(
            f"{directory} is a backup: run `psdb restore {path} --dbpath NEW`, and start NEW"
        )


def _check_usable(directory: Path) -> None:
    """Raise like `check_readable`, also for a directory that only `psdb up` can complete."""
    check_readable(directory)
    if cluster_file.is_unfinished(directory):
        raise DirectoryError(
            f"{directory} has not finished growing into a multi-process cluster. Its data is "
            f"intact: run `psdb up --grow --dbpath {shlex.quote(str(directory))}` again"
        )


def check(directory: Path, expected: Kind) -> None:
    """Raise like `_check_usable`, or UsageError if there is data of other kinds only."""
    _check_usable(directory)
    if contains(directory, expected):
        return
    for kind, description in _DESCRIPTIONS.items():
        if contains(directory, kind):
            content = description.format(path=shlex.quote(str(directory)))
            raise UsageError(f"{directory} contains {content}; or use another --dbpath")


# -- completeness ----------------------------------------------------------------------------------


def require_whole(directory: Path, expected: Kind) -> Classification:
    """Raise unless a server of the expected kind may start on a directory.

    Raises like `check`, DirectoryError if the directory is not whole, or MongoError with
    DBPathInUse (98) or UnsupportedFormat (12).
    """
    check(directory, expected)
    with stopped(directory, expected):
        found = classify(directory, expected, for_startup=True)
    healing = [
        fault
        for names in found.replica_sets.values()
        for fault in found.faults
        if fault.can_heal and fault.member in names
        if expected == "server" or found.has_majority(names)
    ]
    if len(healing) < len(found.faults):
        raise found.refusal()
    return found


@contextmanager
def stopped(directory: Path, kind: Kind) -> Iterator[None]:
    """Keep servers from starting on a directory. Raises DBPathInUse (98) if one is running."""
    with ExitStack() as locks:
        for name in member_names(directory, kind):
            try:
                locks.callback(share_lock(str(directory / name / inventory.LOCK_NAME)))
            except BlockingIOError:
                raise in_use(str(directory / name)) from None
        yield


def member_names(directory: Path, kind: Kind) -> list[str]:
    """Return the subdirectories of the members that are present, or that every such kind has."""
    if kind == "processes":
        return _members_of_sets(directory)
    return [""] if kind == "server" else list(_ONE_PROCESS)


def by_set(names: list[str], kind: Kind) -> dict[str, list[str]]:
    sets: dict[str, list[str]] = {}
    for name in names:
        sets.setdefault(name.rpartition("-")[0] if kind == "processes" else name, []).append(name)
    return sets


def classify(directory: Path, kind: Kind, *, for_startup: bool = False) -> Classification:
    """Verify the files of a stopped deployment, and that they belong together.

    `for_startup` leaves the content of large data files to the server, which checks what it reads.
    """
    found = Classification(directory, kind, member_names(directory, kind))
    for name in found.names:
        try:
            if contains(directory / name, "server") and name not in found.in_transit:
                inspection = inventory.inspect(DISK, str(directory / name), for_startup=for_startup)
                found.members[name] = asyncio.run(inspection)
        except StorageDamagedError as error:
            can_heal = for_startup and healable_membership(DISK, str(directory / name), error)
            found.faults.append(Fault(name, error.message, can_heal=bool(can_heal)))
    if kind != "server":
        _check_deployment(found)
    return found


def _check_deployment(found: Classification) -> None:
    copies = roster.read_copies(DISK, found.path, found.names)
    known = roster.latest(copies)
    expected = list(known.members) if known else []
    if found.kind == "processes":
        listed = _check_layout(found, expected)
        found.names = sorted({*found.names, *expected, *listed})
        if known is None:
            expected = listed
    elif known is None and found.members:  # a release without rosters has written the directory
        expected = list(_ONE_PROCESS) if has_shards(found.members.get(CONFIG)) else [CONFIG]
    if (found.path / REPAIRING).exists():
        found.faults.append(Fault(None, "a repair did not finish"))
        return  # the members that it has rebuilt no longer match the roster
    for set_name, names in found.replica_sets.items():
        if known is not None:
            _check_origins(found, names, known, copies)
        _check_set(found, set_name, names, is_expected=any(name in expected for name in names))


def has_shards(config: Inventory | None) -> bool:
    """Return whether a config server has ever registered a shard."""
    return config is not None and _has_created(config, "config.shards")


def lacks_users(directory: Path) -> bool:
    """Return whether the deployment of `psdb up` in a directory is known never to have had a user.

    It reads the journals, and leaves the report of any fault to the server.
    """
    try:
        kind: Kind = "processes" if contains(directory, "processes") else "one process"
        sets = by_set(member_names(directory, kind), kind)
        names = sets.get(CONFIG) or [name for names in sets.values() for name in names]
        paths = (str(directory / name) for name in names if contains(directory / name, "server"))
        members = (asyncio.run(inventory.take_inventory(DISK, path)) for path in paths)
        return not any(_has_created(member, "admin.system.users") for member in members)
    except MongoError, OSError:
        return False


def _has_created(member: Inventory, ns: str) -> bool:
    has_entry = any(b'"ns":"%b"' % ns.encode() in line for line in member.journal.lines)
    return has_entry or any(row["ns"] == ns for row in member.manifest["collections"])


def shard_identities(directory: Path, member: Inventory) -> list[bytes]:
    """Return the texts in a server's files that have made it a shard."""
    texts = [
        DISK.read(str(directory / file["path"]))
        for row in member.manifest["collections"]
        if row["ns"] == "admin.system.version"
        for file in row["files"]
    ]
    texts += [line for line in member.journal.lines if b'"ns":"admin.system.version"' in line]
    return [text for text in texts if b'"shardIdentity"' in text]


def is_in_cluster(member: Inventory) -> bool:
    """Return whether a server is a shard or a config server."""
    return has_shards(member) or bool(shard_identities(Path(member.dbpath), member))


def has_separate_servers(directory: Path) -> bool:
    """Return whether the shards in a directory with the layout of one process ran on their own."""
    texts: list[bytes] = []
    for name in set(servers_in(directory)) - {CONFIG}:
        with suppress(StorageDamagedError):  # reported when the directory is opened
            member = asyncio.run(inventory.take_inventory(DISK, str(directory / name)))
            texts += shard_identities(directory / name, member)
    stored = b"".join(texts)
    return b'"configsvrConnectionString"' in stored and b"/in-process:0" not in stored


def _check_layout(found: Classification, expected: list[str]) -> list[str]:
    """Check `cluster.json`, and return the members that it lists."""
    path, key = found.path / cluster_file.FILE, found.path / cluster_file.KEY_FILE
    if key.exists() and not is_key(key.read_bytes()):
        found.faults.append(Fault(None, f"{key} is damaged"))
    try:
        processes = cluster_file.read(found.path)
    except StorageDamagedError as error:
        found.faults.append(Fault(None, error.message))
        return []
    listed = [name for name, process in processes.items() if process.replica_set]
    if (found.names or expected) and not path.exists():
        found.faults.append(Fault(None, f"{path} of this multi-process cluster is missing"))
    elif unlisted := [name for name in expected if name not in listed]:
        message = f"{path} is an older copy: it does not list {', '.join(unlisted)}"
        found.faults.append(Fault(None, message, State.MISMATCHED))
    return listed


def _check_origins(
    found: Classification, names: list[str], known: roster.Roster, copies: dict[str, roster.Roster]
) -> None:
    """Find the members of a set that come from another deployment or an earlier time."""
    ids = {known.members[name].id for name in names if name in known.members}
    for name in names:
        held, record = found.members.get(name), known.members.get(name)
        if held is None or held.member is None:
            continue
        # A member that was emptied or copied has a new id, but knows the others.
        related = {held.member["id"], *(held.membership or {}).get("memberIds", {}).values()}
        is_stranger = bool(ids and held.journal.end.index) and not ids & related
        reached = max(held.member["term"], held.journal.end.term), held.journal.end.index
        is_foreign = is_stranger or copies.get(name, known).id != known.id
        if is_foreign:
            problem = "belongs to another deployment"
        elif record and record.id == held.member["id"] and reached < (record.term, record.log_end):
            problem = "is a copy from an earlier time than the other members"
        else:
            continue
        message = f"{found.path / name} {problem}"
        found.faults.append(Fault(name, message, State.MISMATCHED, is_foreign))


def _check_set(found: Classification, name: str, names: list[str], *, is_expected: bool) -> None:
    """Check that a set has its data, and the members to elect a primary."""
    if {*found.in_transit, *(fault.member for fault in found.faults)} & set(names):
        return
    sound = found.sound(names)
    absent = ", ".join(str(found.path / member) for member in names if member not in sound)
    if not sound and is_expected and not all(member in found.members for member in names):
        found.faults.append(Fault(None, f"the data of {name} is missing: {absent}"))
    elif sound and not found.has_majority(names):
        lost = f"; missing or emptied: {absent}" if absent else ""
        found.faults.append(Fault(None, f"replica set {name} has lost its majority{lost}"))
