"""What a server reports about its build and its start."""

from __future__ import annotations

from datetime import UTC, datetime

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64

from psdb_base import limits
from psdb_base.documents.values import Document
from psdb_base.former_behavior import Former
from psdb_base.identifiers.addresses import host_name
from psdb_base.mongodb_versions import Version
from psdb_base.version import PSDB_VERSION
from psdb_server.diagnostics import process_info


def build_fields(version: Version) -> Document:
    """Return the reply of `buildInfo`."""
    size_type = int if Former.INT32_SIZE_LIMIT.applies(version) else Int64
    return {
        "version": version.release,
        "gitVersion": "psdb",
        "modules": [],
        "allocator": "python",
        "javascriptEngine": "quickjs",
        "sysInfo": "deprecated",
        "versionArray": version.array,
        "openssl": {"running": "disabled", "compiled": "disabled"},
        "buildEnvironment": process_info.build_environment(),
        "bits": 64,
        "debug": False,
        "maxBsonObjectSize": size_type(limits.DOCUMENT_BYTES_MAX),
        "storageEngines": ["psdb"],
        "psdb": {"version": PSDB_VERSION},
    }


def startup_entry(host: str, started_ms: int, options: Document, version: Version) -> Document:
    """Return the document of `local.startup_log` that describes this process."""
    name, (seconds, ms) = host_name(host), divmod(started_ms, 1000)
    local_time = datetime.fromtimestamp(seconds, UTC).astimezone().ctime().rpartition(" ")[0]
    return {
        "_id": f"{name}-{started_ms}",
        "hostname": name,
        "startTime": DatetimeMS(seconds * 1000),
        "startTimeLocal": f"{local_time}.{ms:03}",
        "cmdLine": {option: value for option, value in options.items() if option != "argv"},
        "pid": Int64(process_info.process_id()),
        "buildinfo": build_fields(version),
    }
