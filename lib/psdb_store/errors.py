"""Storage errors: corrupt files, failed disk writes and unsupported file formats."""

from __future__ import annotations

import errno

from psdb_base.errors import Code, MongoError
from psdb_world.ports import SyncError


class StorageDamagedError(MongoError):
    """A file is corrupt in a way that a crash cannot explain.

    Attributes:
        path: The corrupt file.
        line: The 1-based number of the first bad line; 0 if no single line is at fault.
    """

    def __init__(self, path: str, line: int, reason: str) -> None:
        where = f"{path}:{line}" if line else path
        super().__init__(Code.DATA_CORRUPTION_DETECTED, f"{where}: {reason}")
        self.path = path
        self.line = line


class DiskFullError(MongoError):
    """A write did not fit on the disk. Unlike a failed sync, this leaves nothing in doubt."""

    def __init__(self, subject: str) -> None:
        message = f"{subject} could not be written, no space left on device"
        super().__init__(Code.OUT_OF_DISK_SPACE, message)


class CollectionReplacedError(MongoError):
    """Another collection has taken the name of the one for which a catalog change was waiting."""


def unreadable(path: str, error: OSError) -> MongoError:
    return MongoError(Code.FILE_STREAM_FAILED, f"{path}: {error.strerror}")


def newer_format(path: str, found: object, known: int) -> MongoError:
    """Return the error for a file written by a newer version of PSDB."""
    return MongoError(
        Code.UNSUPPORTED_FORMAT,
        f"{path}: format {found!r} is not supported by this version of PSDB, which reads {known}",
    )


def unknown_kind(index: int, kind: str) -> MongoError:
    """Return the error for a log entry whose kind this version cannot apply."""
    return MongoError(
        Code.UNSUPPORTED_FORMAT,
        f"log entry {index} has kind '{kind}', which this version of PSDB cannot apply",
    )


def in_use(dbpath: str) -> MongoError:
    """Return the error for a directory that another process has locked."""
    return MongoError(
        Code.DB_PATH_IN_USE,
        f"Unable to lock the lock file: {dbpath}/psdb.lock (Resource temporarily unavailable). "
        f"Another instance is already running on the {dbpath} directory, or a tool is reading it",
    )


def is_disk_full(error: BaseException) -> bool:
    """Return whether an operation failed for lack of space, and may be tried again."""
    return _lacks_space(error) and not isinstance(error, SyncError)


def _lacks_space(error: BaseException) -> bool:
    return isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT)


def disk_failure(error: BaseException, subject: str) -> MongoError:
    """Return the error that writes get after `subject` could not be written.

    It is fatal unless it is a `DiskFullError`.
    """
    if is_disk_full(error):
        return DiskFullError(subject)
    fatal = "writes are refused until the server is restarted"
    if _lacks_space(error):
        return MongoError(Code.OUT_OF_DISK_SPACE, f"{DiskFullError(subject).message}; {fatal}")
    return MongoError(Code.LOG_WRITE_FAILED, f"{subject} could not be written ({error}); {fatal}")
