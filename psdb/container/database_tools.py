"""A step of the image's build: install MongoDB's database tools and their licenses.

    python database_tools.py CHANNEL PREFIX

The package of conda-forge has static programs and no dependencies, so it needs no package manager.
"""

from __future__ import annotations

import hashlib
import io
import platform
import sys
import tarfile
import zipfile
from pathlib import Path
from typing import Final
from urllib.request import Request, urlopen

import msgspec
import zstandard

_PACKAGE: Final = "mongo-tools-100.13.0-"
_X86_64_BUILD: Final = "ha770c72_0.conda"
_X86_64_SHA256: Final = "7657ddc595d8c85ae9c393c8672b394da3a9b1cb3a5a991e754a40da300c06d4"
_PLACES: Final = {"bin/": "bin/", "info/licenses/": "share/doc/mongodb-database-tools/"}


class _Entry(msgspec.Struct):
    sha256: str = ""


class _Index(msgspec.Struct):
    packages: dict[str, _Entry] = msgspec.field(name="packages.conda", default_factory=dict)


def install(channel: str, prefix: Path, machine: str) -> None:
    if (found := _locate(channel, machine)) is None:
        sys.stderr.write(f"WARNING: {channel} has no database tools for {machine}; omitting them\n")
        return
    url, digest = found
    content = _download(url)
    if hashlib.sha256(content).hexdigest() != digest:
        sys.exit(f"{url} does not have the SHA-256 digest {digest}")
    with zipfile.ZipFile(io.BytesIO(content)) as package:
        for name in package.namelist():
            if name.endswith(".tar.zst"):
                with tarfile.open(fileobj=io.BytesIO(_decompress(package.read(name)))) as archive:
                    _extract(archive, prefix)


def _locate(channel: str, machine: str) -> tuple[str, str] | None:
    """Return the package's address and digest. Only those for x86-64 are pinned here."""
    if machine == "x86_64":
        return f"{channel}/linux-64/{_PACKAGE}{_X86_64_BUILD}", _X86_64_SHA256
    directory = f"{channel}/linux-{machine}"
    text = _decompress(_download(f"{directory}/repodata.json.zst"))
    packages = msgspec.json.decode(text, type=_Index).packages
    name = min((name for name in packages if name.startswith(_PACKAGE)), default=None)
    return None if name is None else (f"{directory}/{name}", packages[name].sha256)


def _extract(archive: tarfile.TarFile, prefix: Path) -> None:
    for member in archive:
        for source, target in _PLACES.items():
            if member.name.startswith(source):
                renamed = member.replace(name=target + member.name.removeprefix(source))
                archive.extract(renamed, prefix, filter="data")


def _download(url: str) -> bytes:
    with urlopen(Request(url, headers={"User-Agent": "psdb"}), timeout=120) as response:  # noqa: S310
        return bytes(response.read())


def _decompress(data: bytes) -> bytes:
    return zstandard.ZstdDecompressor().stream_reader(data, read_across_frames=True).read()


if __name__ == "__main__":
    install(sys.argv[1], Path(sys.argv[2]), platform.machine())
