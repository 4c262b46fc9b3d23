"""The destinations of a continuous backup. Their methods block, and raise OSError."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import timedelta
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final, Protocol

from psdb.terminal.errors import UsageError
from psdb_base import libraries
from psdb_store.files.durable import make_durable_dirs, replace_file
from psdb_world.files.file_lock import lock_file
from psdb_world.real import RealDisk

_SILENCE: Final = timedelta(seconds=15)
_UPLOAD_BYTES: Final = 256 * 1024
"""A store is silent until an upload has ended. A slow and shared link takes this in `_SILENCE`."""
_SECRETS: Final = ("AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN")
_S3: Final = re.compile(r"s3://([\w.-]+)(?:/([^?#]*))?")


class Store(Protocol):
    """Objects that are created whole, and never changed. A name is relative to its history."""

    name: str

    def folders(self) -> list[str]:
        """Return the names at the top level."""
        ...

    def list(self, history: str) -> dict[str, int]:
        """Return the size of each object."""
        ...

    def get(self, history: str, name: str) -> bytes:
        """Raises FileNotFoundError."""
        ...

    def create(self, history: str, name: str, data: bytes, *, is_first: bool = False) -> None:
        """Store an object durably. Raises FileExistsError instead of replacing one."""
        ...

    def delete(self, history: str, name: str) -> None:
        """Delete an object, if it exists."""
        ...


def open_store(destination: str) -> Store:
    """Return the store of a path or of an `s3://` URL, without contacting it."""
    if "://" not in destination:
        return Folder(destination)
    if not (found := _S3.fullmatch(destination)):  # the text may have a secret, so it is not shown
        raise UsageError(
            "the destination must be a folder or s3://BUCKET/PREFIX",
            "give the endpoint and the credentials in the AWS_* variables",
        )
    if find_spec("obstore") is None:
        raise UsageError("S3 needs an extra", "run `pip install 'psdb-server[s3]'`")
    return Bucket(found[1], (found[2] or "").strip("/"))


class Folder:
    """Only the first object creates directories, so that an unmounted disk stays empty."""

    def __init__(self, path: str) -> None:
        self.name = os.path.abspath(path)  # noqa: PTH100 -- a link may be absent with its disk
        self._disk = RealDisk()

    def folders(self) -> list[str]:
        with suppress(FileNotFoundError):
            return sorted(path.name for path in Path(self.name).iterdir())
        return []

    def list(self, history: str) -> dict[str, int]:
        directory = Path(self.name, history)
        while directory.exists():
            with suppress(FileNotFoundError):  # an object was merged into one that is not listed
                return {path.name: path.lstat().st_size for path in directory.iterdir()}
        return {}

    def get(self, history: str, name: str) -> bytes:
        return Path(self.name, history, name).read_bytes()

    def create(self, history: str, name: str, data: bytes, *, is_first: bool = False) -> None:
        directory = f"{self.name}/{history}"
        if is_first:
            make_durable_dirs(self._disk, directory)
        # A hard link would need no lock, but exFAT and many network shares have none. Only names
        # of one kind can collide, and those of a full backup are random.
        with ExitStack() as stack:
            if (kind := name.partition("-")[0]) != "full":
                stack.callback(lock_file(f"{directory}/.{kind}.lock"))
            if self._disk.exists(f"{directory}/{name}"):
                raise FileExistsError(f"{directory}/{name}")
            replace_file(self._disk, f"{directory}/{name}", data)

    def delete(self, history: str, name: str) -> None:
        Path(self.name, history, name).unlink(missing_ok=True)


class Bucket:
    """A prefix in S3 or a compatible store, which must support conditional writes."""

    def __init__(self, bucket: str, prefix: str) -> None:
        self.name = f"s3://{bucket}/{prefix}".removesuffix("/")
        self._bucket, self._prefix = bucket, prefix or None
        self._clients: dict[timedelta, Any] = {}

    def _client(self, upload_bytes: int = 0) -> Any:
        """Return a client that soon gives a dead connection up. Its limit cannot be changed."""
        silence = _SILENCE * 2 ** (upload_bytes // _UPLOAD_BYTES).bit_length()
        if silence not in self._clients:
            self._clients[silence] = libraries.obstore.store.S3Store(
                self._bucket,
                prefix=self._prefix,
                # Plain HTTP is used only if the endpoint that the user has given says so.
                client_options={"allow_http": True, "read_timeout": silence, "timeout": "1h"},
                retry_config={"max_retries": 2},
            )
        return self._clients[silence]

    @contextmanager
    def _translating(self) -> Iterator[None]:
        errors = libraries.obstore.exceptions
        try:
            yield
        except (errors.AlreadyExistsError, errors.PreconditionError) as error:
            raise FileExistsError(_reason(error)) from None
        except (errors.NotFoundError, FileNotFoundError) as error:
            raise FileNotFoundError(_reason(error)) from None
        except errors.BaseError as error:
            raise OSError(_reason(error)) from None
        except BaseException as error:
            if type(error).__name__ != "PanicException":  # which cannot be imported
                raise
            remedy = "AWS_ENDPOINT must begin with https:// or http://"
            raise OSError(f"an AWS_* variable is malformed; {remedy}") from None

    def folders(self) -> list[str]:
        with self._translating():
            return sorted(self._client().list_with_delimiter()["common_prefixes"])

    def list(self, history: str) -> dict[str, int]:
        with self._translating():
            rows = self._client().list(history).collect()
        return {row["path"].removeprefix(f"{history}/"): row["size"] for row in rows}

    def get(self, history: str, name: str) -> bytes:
        with self._translating():
            return bytes(self._client().get(f"{history}/{name}").bytes())

    def create(self, history: str, name: str, data: bytes, *, is_first: bool = False) -> None:
        del is_first
        with self._translating():
            client = self._client(len(data))
            client.put(f"{history}/{name}", data, mode="create", use_multipart=False)

    def delete(self, history: str, name: str) -> None:
        with suppress(FileNotFoundError), self._translating():
            self._client().delete(f"{history}/{name}")


def _reason(error: Exception) -> str:
    """Describe a failed request. Of the store's answer, which may quote it, keep only the code."""
    text = re.sub(r"//[^/\s]*@", "//", re.split(r"[<\n]", str(error))[0])
    for secret in filter(None, map(os.environ.get, _SECRETS)):
        text = text.replace(secret, "...")
    code = re.search(r"<Code>(\w+)</Code>", str(error))
    return text + (code[1] if code else "")
