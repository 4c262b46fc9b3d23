"""The command line of `psdb shell`, which follows that of mongosh."""

from __future__ import annotations

import argparse
from typing import Final
from urllib.parse import urlencode

from psdb.cli.transfer_options import add_dbpath
from psdb.client.addresses import Addresses, addresses_of
from psdb.launch.options.tls_options import add_tool_flags
from psdb.terminal import argument_types as types
from psdb_base.identifiers.addresses import join_address

_SCRIPT_SUFFIXES: Final = (".js", ".mongodb")


def add_shell_flags(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "addresses",
        nargs="?",
        metavar="HOST:PORT[,…][/DB]|URI",
        help="address of the server (default: 127.0.0.1:27017); with --host or --port, a database",
    )
    add("scripts", nargs="*", default=[], metavar="FILE", help="scripts to run, such as init.js")
    add_dbpath(parser)
    add("--host", metavar="HOST", help="the server, or SET/HOST:PORT,… for a replica set")
    add("--port", type=types.port, metavar="N", help="port of the server")
    add("--eval", action="append", default=[], metavar="CODE", help="run code, and print its value")
    add("-f", "--file", action="append", default=[], metavar="FILE", help="run a script")
    add(
        "--json",
        nargs="?",
        const="canonical",
        choices=("canonical", "relaxed"),
        help="print the value of --eval as Extended JSON",
    )
    add("--shell", action="store_true", help="read more input after --eval and the scripts")
    add("--quiet", action="store_true", help="print no greeting")
    add("--norc", action="store_true", help="read no startup file, which is also the default")
    add_tool_flags(parser)


def resolve(options: argparse.Namespace, rest: list[str]) -> list[str]:
    """Set `addresses`, `database` and `file`, and return the arguments that remain unknown.

    `rest` has the positional arguments that follow a flag, which argparse does not assign.
    """
    if any(word.startswith("-") for word in rest):
        return rest
    words = [word for word in (options.addresses, *options.scripts, *rest) if word is not None]
    has_address = words and ("://" in words[0] or not words[0].lower().endswith(_SCRIPT_SUFFIXES))
    address = words.pop(0) if has_address else None
    if options.served_directory and (address or options.host or options.port):
        raise ValueError("an address is not allowed with argument --dbpath")
    if options.json and not options.eval:
        raise ValueError("--json requires --eval")
    options.file = [*options.file, *words]
    options.addresses = _addresses(address, options.host, options.port)
    options.database = options.addresses.database
    return []


def _addresses(address: str | None, host: str | None, port: int | None) -> Addresses:
    if address is not None and host is None and port is None:
        return addresses_of(address)
    if set(address or "") & set(":/."):
        raise ValueError("give either an address, or --host and --port")
    set_name, _, hosts = (host or "127.0.0.1").rpartition("/")
    if ":" in set_name:
        raise ValueError("give a connection string without --host")
    if port is not None:
        names = (one.removesuffix(f":{port}").strip("[]") for one in hosts.split(","))
        hosts = ",".join(join_address(name, port) for name in names)
    query = urlencode({"replicaSet": set_name}) if set_name else ""
    return addresses_of(f"{hosts}/{address or ''}?{query}")
