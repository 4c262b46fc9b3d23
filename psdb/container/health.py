"""The image's health check, run as `python -m psdb.container.health`.

The check runs in a separate process that cannot see the server's command line. The entry point
therefore records the matching `psdb ping` arguments in the file named by `PSDB_HEALTHCHECK_FILE`.
"""

from __future__ import annotations

import json
import os
import socket
import struct
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import argparse

_VARIABLE: Final = "PSDB_HEALTHCHECK_FILE"
_PING: Final = b"\x10ping\0\1\0\0\0\2$db\0\6\0\0\0admin\0\0"
_OK: Final = b"\1ok\0" + struct.pack("<d", 1)
_TIMEOUT_SECONDS: Final = 5


def record(options: argparse.Namespace | None) -> None:
    """Record how to reach the server. None makes the check fail during initialization."""
    from psdb.cli.messages import print_error

    if not os.environ.get(_VARIABLE):
        return
    path = Path(os.environ[_VARIABLE])
    try:
        path.unlink(missing_ok=True)
        path.touch(mode=0o600, exist_ok=False)  # it may contain the password of a private key
        path.write_text(json.dumps(options and _ping_arguments(options)), encoding="utf-8")
    except OSError as error:
        print_error(f"cannot write {path}; the health check will use its defaults: {error}")


def _ping_arguments(options: argparse.Namespace) -> list[str]:
    host = options.bind_ip.split(",")[0].strip()
    if options.bind_ip_all or host == "0.0.0.0":  # noqa: S104 -- a comparison
        host = "127.0.0.1"
    arguments = [f"[{host}]:{options.port}" if ":" in host else f"{host}:{options.port}"]
    tls = options.tls
    if tls is None or tls.mode != "requireTLS":
        return arguments
    # The ping carries no secrets, and certificates are rarely issued for a loopback address.
    arguments += ["--tls", "--tlsAllowInvalidCertificates"]
    if not tls.without_certificates:
        file = tls.cluster_file or tls.certificate_key_file
        password = tls.cluster_password if tls.cluster_file else tls.password
        arguments.append(f"--tlsCertificateKeyFile={Path(file).absolute()}")
        if password:
            arguments.append(f"--tlsCertificateKeyFilePassword={password}")
    return arguments


def check() -> int:
    """Ping the container's server and return the exit code."""
    try:
        arguments = json.loads(Path(os.environ[_VARIABLE]).read_text(encoding="utf-8"))
    except (KeyError, FileNotFoundError):  # the entry point was bypassed
        arguments = []
    except ValueError:  # the entry point is writing the file
        arguments = None
    if arguments is None:
        sys.stderr.write("psdb: the data directory is being initialized\n")
        return 1
    if len(arguments) == 1 and _answers(arguments[0]):
        return 0
    from psdb.cli import main as psdb

    return psdb(["ping", *arguments])


def _answers(address: str) -> bool:
    """Ping without TLS. Importing `psdb ping` would take most of the check's CPU time."""
    host, _, port = address.rpartition(":")
    request = struct.pack("<iiiiIBi", 25 + len(_PING), 1, 0, 2013, 0, 0, 4 + len(_PING)) + _PING
    try:
        with socket.create_connection((host.strip("[]"), int(port)), _TIMEOUT_SECONDS) as server:
            server.sendall(request)
            return _OK in server.recv(4096)
    except OSError:
        return False


if __name__ == "__main__":
    sys.exit(check())
