"""Commands for the default concerns, the user write block and the compatibility version."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from bson.datetime_ms import DatetimeMS

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.arguments.fields import Field, FieldSet
from psdb_server.arguments.generic import READ_CONCERN_LEVELS
from psdb_server.arguments.write_concerns import parse_write_concern
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.catalog import compatibility
from psdb_shardsvr.catalog.settings import CONCERNS, WRITE_BLOCK, Settings
from psdb_shardsvr.core.shard_identity import VERSION_COLLECTION

if TYPE_CHECKING:
    from psdb_shardsvr.member import Member
from psdb_shardsvr.middleware import write_block

_READ_LEVELS: Final = ("available", "local", "majority")
_WRITE_FIELDS: Final = ("j", "w", "wtimeout")

# -- default concerns ----------------------------------------------------------------------------


def concerns_in_effect(settings: Settings) -> Document:
    stored = settings.get(CONCERNS)
    return {
        "defaultReadConcern": stored.get("defaultReadConcern") or {"level": "local"},
        "defaultWriteConcern": stored.get("defaultWriteConcern")
        or {"w": "majority", "wtimeout": 0},
    }


async def get_default_rw_concern(request: Request[Member]) -> Reply:
    """Report the default read and write concerns, and whether each was set explicitly."""
    member = request.node
    stored = member.settings.get(CONCERNS)
    reply = concerns_in_effect(member.settings)
    for name in ("updateOpTime", "updateWallClockTime"):
        if name in stored:
            reply[name] = stored[name]
    for kind in ("Write", "Read"):
        is_set = bool(stored.get(f"default{kind}Concern"))
        reply[f"default{kind}ConcernSource"] = "global" if is_set else "implicit"
    if request.args.get("inMemory"):
        reply["inMemory"] = True
    reply["localUpdateWallClockTime"] = stored.get(
        "updateWallClockTime", DatetimeMS(member.started_ms)
    )
    return reply


async def set_default_rw_concern(request: Request[Member]) -> Reply:
    """Set the read or write concern for commands that specify none."""
    member, args = request.node, request.args
    if "defaultReadConcern" not in args and "defaultWriteConcern" not in args:
        raise MongoError(
            Code.BAD_VALUE,
            'At least one of the "defaultReadConcern" or "defaultWriteConcern" fields must be '
            "present",
        )
    _check_mode(member, request.generic.write_concern)
    stored = dict(member.settings.get(CONCERNS))
    stored.pop("_id", None)
    if "defaultReadConcern" in args:
        concern = _check_read(args["defaultReadConcern"])
        stored.pop("defaultReadConcern", None)
        if concern:
            stored["defaultReadConcern"] = concern
    if "defaultWriteConcern" in args:
        concern = _read_write(
            member, args["defaultWriteConcern"], was=stored.get("defaultWriteConcern")
        )
        if concern:
            stored["defaultWriteConcern"] = {"wtimeout": 0, **concern}
    stored["updateOpTime"] = member.clock.tick()
    stored["updateWallClockTime"] = DatetimeMS(member.world.clock.now_ms())
    await member.settings.put(CONCERNS, stored)
    return await get_default_rw_concern(request)


_READ_CONCERN: Final = FieldSet(
    "readConcern",
    (
        Field("level", "string"),
        Field("afterClusterTime", "timestamp"),
        Field("atClusterTime", "timestamp"),
        Field("afterOpTime", "object"),
        Field("provenance", "string"),
    ),
)


def _check_read(concern: Document) -> Document:
    """Validate a default read concern, and return it without null fields."""
    given = _READ_CONCERN.parse(concern)
    level = given.get("level")
    if level is not None and level not in READ_CONCERN_LEVELS:
        raise MongoError(
            Code.BAD_VALUE,
            f"Enumeration value '{level}' for field 'readConcern.level' is not a valid value.",
        )
    for name in given:
        if name != "level":
            raise MongoError(
                Code.BAD_VALUE, f"'{name}' is not suitable for the default read concern"
            )
    if level is not None and level not in _READ_LEVELS:
        raise MongoError(
            Code.BAD_VALUE, f"level: '{level}' is not suitable for the default read concern"
        )
    return given


def _read_write(member: Member, concern: Document, *, was: Document | None) -> Document:
    if not concern:
        if was:
            raise MongoError(
                Code.ILLEGAL_OPERATION,
                "The global default write concern cannot be unset once it is set.",
            )
        return concern
    for name in concern:
        if name not in _WRITE_FIELDS:
            raise MongoError(40415, f"BSON field 'WriteConcernOptions.{name}' is an unknown field.")
    if "w" not in concern:
        raise MongoError(Code.BAD_VALUE, "Default write concern must have 'w' field.")
    concern = {"w": "", **parse_write_concern(concern)}
    if concern["w"] == 0:
        raise MongoError(
            Code.BAD_VALUE,
            "The default write concern has to have a w of at least 1, or the name of a mode",
        )
    _check_mode(member, concern)
    return concern


def _check_mode(member: Member, concern: Document) -> None:
    """Raise UnknownReplWriteConcern (79) if the replica set does not define the mode."""
    config = None if member.replica_set is None else member.replica_set.config
    modes = {} if config is None else config.settings["getLastErrorModes"]
    w = concern.get("w")
    if type(w) is str and w not in ("majority", *modes):
        raise MongoError(
            Code.UNKNOWN_REPL_WRITE_CONCERN,
            f"No write concern mode named '{w}' found in replica set configuration",
        )


# -- user write block ------------------------------------------------------------------------------


_REASONS: Final = ("ClusterToClusterMigrationInProgress", "DiskUseThresholdExceeded", "Unspecified")


async def set_user_write_block_mode(request: Request[Member]) -> Reply:
    """Block user writes (`global: true`) or allow them again."""
    member = request.node
    reason = request.args.get("reason", "Unspecified")
    if reason not in _REASONS:
        raise MongoError(
            Code.BAD_VALUE,
            f"Enumeration value '{reason}' for field 'setUserWriteBlockMode.reason' is not a "
            "valid value.",
        )
    was = member.settings.get(WRITE_BLOCK)
    block = request.args["global"]
    checks_reason = block or "reason" in request.args
    if was and checks_reason and was["blockUserWritesReason"] != reason:
        what = ("acquire", "options") if block else ("release", "reason")
        raise MongoError(
            Code.ILLEGAL_OPERATION,
            f"Cannot {what[0]} user writes critical section with different {what[1]} than the "
            f"already existing one. reason: {reason}, current: {was['blockUserWritesReason']}",
        )
    if not block:
        await member.settings.put(WRITE_BLOCK, None)
    elif not was:
        document: Document = {
            "blockNewUserShardedDDL": False,
            "blockUserWrites": True,
            "blockUserWritesReason": reason,
        }
        await member.settings.put(WRITE_BLOCK, document)
    if block:
        await write_block.drain(request.op, member.operations, member.engine)
    return {}


# -- feature compatibility version ---------------------------------------------------------------


async def set_feature_compatibility_version(request: Request[Member]) -> Reply:
    """Store the feature compatibility version. Every change starts or ends at the latest one."""
    server = request.node.parameters.version
    if request.target not in compatibility.VERSIONS[server]:
        raise MongoError(
            4926900,
            f"Invalid feature compatibility version value '{request.target}'; expected "
            f"{' or '.join(map(repr, compatibility.VERSIONS[server]))}.",
        )
    if not request.args.get("confirm") and not request.args.get("fromConfigServer"):
        raise MongoError(
            7369100,
            "Once you have upgraded to a version, you will not be able to downgrade without "
            "support assistance. Please re-run this command with 'confirm: true' to acknowledge "
            "this and continue with the FCV upgrade.",
        )
    member = request.node
    collection = await member.catalog.for_write("admin", VERSION_COLLECTION)
    current = compatibility.version_of(member.engine, server)
    if current != request.target and str(server) not in (current, request.target):
        raise MongoError(
            5147403,
            f"cannot set featureCompatibilityVersion to '{request.target}' while "
            f"featureCompatibilityVersion is '{current}'",
        )
    with member.engine.unit() as unit:
        unit.put(collection, {"_id": compatibility.IDENTITY, "version": request.target})
        unit.commit()
    return {}


COMMANDS = (
    bind("getDefaultRWConcern", get_default_rw_concern),
    bind("setDefaultRWConcern", set_default_rw_concern),
    bind("setFeatureCompatibilityVersion", set_feature_compatibility_version),
    bind("setUserWriteBlockMode", set_user_write_block_mode),
)
