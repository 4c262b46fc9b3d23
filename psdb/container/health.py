#!/usr/bin/env -S python3 -IS
"""The image's health check, installed as `psdb-healthcheck [HOST:PORT]`.

It runs every few seconds, and imports would be most of its CPU time. It is therefore a single file
that needs neither PSDB nor `site`.

Without an argument it reads the file that `PSDB_HEALTHCHECK_FILE` names. That holds the address,
and with TLS also a certificate's path and password, separated by NUL. It is empty during
initialization.
"""

import os
import socket
import sys

VARIABLE = "PSDB_HEALTHCHECK_FILE"
_COMMAND = b"\x1e\0\0\0\x10ping\0\1\0\0\0\2$db\0\6\0\0\0admin\0\0"
_HEADER = (21 + len(_COMMAND), 1, 0, 2013, 0)  # length, request id, response to, OP_MSG, flags
_OK = b"\1ok\0\0\0\0\0\0\0\xf0\x3f"
_PROBE_ADDRESS = b"127.0.27.17"  # as in psdb_base.identifiers.addresses
_TIMEOUT_SECONDS = 5


def check(arguments: list[str]) -> int:
    """Ping the container's server and return the exit code."""
    address, *credentials = arguments or _recorded()
    try:
        if _OK in _ping(address, credentials):
            return 0
        problem = "the ping failed"
    except (OSError, ValueError) as error:
        problem = f"{address}: {error}" if address else "the data directory is being initialized"
    sys.stderr.write(f"psdb: {problem}\n")
    return 1


def _recorded() -> list[str]:
    try:
        # A root without CAP_DAC_OVERRIDE cannot read the server's private files.
        if os.geteuid() == 0 and not os.access(os.environ[VARIABLE], os.R_OK):
            status = os.stat(os.environ[VARIABLE])  # noqa: PTH116
            os.setgid(status.st_gid)
            os.setuid(status.st_uid)
        with open(os.environ[VARIABLE], encoding="utf-8") as file:  # noqa: PTH123
            return file.read().split("\0")
    except (KeyError, FileNotFoundError):  # the entry point was bypassed
        return ["127.0.0.1:27017"]


def _ping(address: str, credentials: list[str]) -> bytes:
    host, _, port = address.rpartition(":")
    # A host given as bytes does not load the IDNA codec.
    target = (host.strip("[]").encode(), int(port))
    source = (_PROBE_ADDRESS, 0) if host == "127.0.0.1" and sys.platform == "linux" else None
    server = socket.create_connection(target, _TIMEOUT_SECONDS, source)  # type: ignore[arg-type]
    with _with_tls(server, *credentials) if credentials else server as connection:
        header = b"".join(field.to_bytes(4, "little") for field in _HEADER)
        connection.sendall(header + b"\0" + _COMMAND)
        with connection.makefile("rb") as reply:
            return reply.read(max(0, int.from_bytes(reply.read(4), "little") - 4))


def _with_tls(server: socket.socket, certificate: str, password: str) -> socket.socket:
    import ssl  # only here, because it doubles the check's CPU time

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # The ping carries no secrets, and certificates are rarely issued for a loopback address.
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if certificate:
        context.load_cert_chain(certificate, password=password)
    return context.wrap_socket(server)


if __name__ == "__main__":
    sys.exit(check(sys.argv[1:]))
