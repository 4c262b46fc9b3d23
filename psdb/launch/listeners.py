"""The addresses on which the holder of a lock listens, as Linux shows them in `/proc`."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from typing import Final

_LISTENING: Final = "0A"
_LOOPBACK: Final = {4: "127.0.0.1", 6: "::1"}


def lock_holder(lock: Path) -> int | None:
    """Return the process id in a lock file, which may be that of another container."""
    text = lock.read_text(encoding="ascii").strip()
    return int(text) if text.isdigit() else None


def of_lock_holder(lock: Path) -> list[str]:
    """Return the addresses; none if they cannot be seen."""
    with suppress(OSError):
        process = Path(f"/proc/{lock_holder(lock)}")
        files = list(_open_files(process))
        if str(lock.resolve()) in files:  # otherwise the id means another process here
            sockets = dict(_listening(process))
            return [sockets[name] for name in files if name in sockets]
    return []


def _open_files(process: Path) -> Iterator[str]:
    for link in (process / "fd").iterdir():
        with suppress(FileNotFoundError):  # it was closed meanwhile
            yield str(link.readlink())


def _listening(process: Path) -> Iterator[tuple[str, str]]:
    """Yield the link and the address of each listening socket in the network of a process."""
    for table in filter(Path.exists, (process / "net/tcp", process / "net/tcp6")):
        for row in map(str.split, table.read_text(encoding="ascii").splitlines()[1:]):
            if row[3] == _LISTENING:
                digits, _, port = row[1].partition(":")
                words = (int(digits[at : at + 8], 16) for at in range(0, len(digits), 8))
                ip = ip_address(b"".join(word.to_bytes(4, sys.byteorder) for word in words))
                host = _LOOPBACK[ip.version] if ip.is_unspecified else str(ip)
                host = f"[{host}]" if ":" in host else host
                yield f"socket:[{row[9]}]", f"{host}:{int(port, 16)}"
