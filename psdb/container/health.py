#!/usr/bin/env -S python3 -IS
"""The image's health check, installed as `psdb-healthcheck [--ready] [HOST:PORT]`.

It runs every few seconds, and imports would be most of its CPU time. It is therefore a single file
that needs neither PSDB nor `site`. For the same reason it searches the replies for encoded fields,
instead of decoding them. `--ready` makes the checks of `psdb ping --ready`.

Without an argument it reads the file that `PSDB_HEALTHCHECK_FILE` names. That holds the address,
and with TLS also a certificate's path and password, separated by NUL. It is empty during
initialization.
"""

import os
import socket
import sys

VARIABLE = "PSDB_HEALTHCHECK_FILE"
_PING = b"\x10ping\0\1\0\0\0\2$db\0\6\0\0\0admin\0"
_HELLO = b"\x10hello\0\1\0\0\0\2$db\0\6\0\0\0admin\0"
_FIND_SHARD = b"\2find\0\7\0\0\0shards\0\x10limit\0\1\0\0\0\2$db\0\7\0\0\0config\0"
_OK = b"\1ok\0\0\0\0\0\0\0\xf0\x3f"
_SERVING = (b"\x08isWritablePrimary\0\1", b"\x08secondary\0\1", b"\x08arbiterOnly\0\1")
_ROUTER = b"\2msg\0\x09\0\0\0isdbgrid\0"
_UNAUTHORIZED = b"\x10code\0\x0d\0\0\0"
_NO_DOCUMENTS = b"\4firstBatch\0\5\0\0\0\0"
_PROBE_ADDRESS = b"127.0.27.17"  # as in psdb_base.identifiers.addresses
_TIMEOUT_SECONDS = 5


def check(arguments: list[str]) -> int:
    """Ping the container's server and return the exit code."""
    find_problem = _why_unready if "--ready" in arguments else _why_unresponsive
    address, *credentials = [word for word in arguments if word != "--ready"] or _recorded()
    try:
        with _connect(address, credentials) as connection:
            problem = find_problem(connection)
        if problem is None:
            return 0
    except (OSError, ValueError) as error:
        problem = f"{address}: {error}" if address else "the data directory is being initialized"
    sys.stderr.write(f"psdb: {problem}\n")
    return 1


def _why_unresponsive(connection: socket.socket) -> str | None:
    return None if _OK in _run(connection, _PING) else "the ping failed"


def _why_unready(connection: socket.socket) -> str | None:
    hello = _run(connection, _HELLO)
    if not any(field in hello for field in _SERVING):
        return "neither primary nor secondary yet"
    if _ROUTER not in hello:
        return None
    shards = _run(connection, _FIND_SHARD)
    if _OK not in shards:  # with authentication, the shards cannot be checked
        return None if _UNAUTHORIZED in shards else "the config servers do not answer"
    return "the cluster has no shards yet" if _NO_DOCUMENTS in shards else None


def _recorded() -> list[str]:
    try:
        # A root without CAP_DAC_OVERRIDE cannot read the server's private files.
        if os.geteuid() == 0 and not os.access(os.environ[VARIABLE], os.R_OK):
            status = os.stat(os.environ[VARIABLE])  # noqa: PTH116
            os.setgid(status.st_gid)
            os.setuid(status.st_uid)
        with open(os.environ[VARIABLE], encoding="utf-8") as file:  # noqa: PTH123
            return file.read().split("\0")
    except KeyError, FileNotFoundError:  # the entry point was bypassed
        return ["127.0.0.1:27017"]


def _connect(address: str, credentials: list[str]) -> socket.socket:
    host, _, port = address.rpartition(":")
    # A host given as bytes does not load the IDNA codec.
    target = (host.strip("[]").encode(), int(port))
    source = (_PROBE_ADDRESS, 0) if host == "127.0.0.1" and sys.platform == "linux" else None
    server = socket.create_connection(target, _TIMEOUT_SECONDS, source)  # type: ignore[arg-type]
    return _with_tls(server, *credentials) if credentials else server


def _run(connection: socket.socket, elements: bytes) -> bytes:
    size = len(elements) + 5
    header = (21 + size, 1, 0, 2013, 0)  # length, request id, response to, OP_MSG, flags
    body = size.to_bytes(4, "little") + elements + b"\0"
    connection.sendall(b"".join(field.to_bytes(4, "little") for field in header) + b"\0" + body)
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
