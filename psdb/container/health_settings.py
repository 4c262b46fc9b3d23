"""The entry point's record of how the health check reaches the server. `health` reads it."""

from __future__ import annotations

import argparse
import os
from pathlib import Path

from psdb.container.health import VARIABLE
from psdb.terminal.messages import print_error


def record(options: argparse.Namespace | None) -> None:
    """Record how to reach the server. None makes the check fail during initialization."""
    if not os.environ.get(VARIABLE):
        return
    path = Path(os.environ[VARIABLE])
    try:
        path.unlink(missing_ok=True)
        path.touch(mode=0o600, exist_ok=False)  # it may contain the password of a private key
        path.write_text("\0".join(_fields(options)) if options else "", encoding="utf-8")
    except OSError as error:
        print_error(f"cannot write {path}; the health check will use its defaults: {error}")


def _fields(options: argparse.Namespace) -> list[str]:
    host = options.bind_ip.split(",")[0].strip()
    if options.bind_ip_all or host == "0.0.0.0":  # noqa: S104 -- a comparison
        host = "127.0.0.1"
    address, tls = f"{host}:{options.port}", options.tls
    if tls is None or tls.mode != "requireTLS":
        return [address]
    if tls.without_certificates:
        return [address, "", ""]
    file = tls.cluster_file or tls.certificate_key_file
    password = tls.cluster_password if tls.cluster_file else tls.password
    return [address, str(Path(file).absolute()), password or ""]
