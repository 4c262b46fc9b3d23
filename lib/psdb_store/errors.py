"""Storage errors: corrupt files, failed disk writes and unsupported file formats."""

from __future__ import annotations

import errno

from psdb_base.errors import Code, MongoError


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
        f"Another instance is already running on the {dbpath} directory",
    )


def is_disk_full(error: BaseException) -> bool:
    return isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT)


def disk_failure(error: BaseException, subject: str) -> MongoError:
    """Return the fatal error that all writes get after `subject` could not be written."""
    if is_disk_full(error):
        return MongoError(
            Code.OUT_OF_DISK_SPACE,
            f"{subject} could not be written, no space left on device; "
            "writes are refused until the server is restarted",
        )
    return MongoError(
        Code.LOG_WRITE_FAILED,
        f"{subject} could not be written ({error}); "
        "writes are refused until the server is restarted",
    )
