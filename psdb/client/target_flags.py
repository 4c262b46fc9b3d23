"""The flags that name a `Target`, which are the same for every tool that reaches one server."""

from __future__ import annotations

import argparse
import getpass
import io
import os
import re
import sys
import warnings
from typing import Final
from urllib.parse import urlencode

from psdb.client.target import DEFAULT_ADDRESS, EXTERNAL_MECHANISMS, Target
from psdb.terminal import argument_types as types
from psdb.terminal.arguments import Flags
from psdb.terminal.errors import UsageError
from psdb_base import libraries
from psdb_base.documents.values import Document
from psdb_base.identifiers.addresses import join_address
from psdb_base.text_files import TextError, read_text_file

_LOGIN: Final = {
    "username": ("-u --username TEXT", "user name"),
    "password": ("-p --password TEXT", "password (default: prompt)"),
    "authSource": ("--authenticationDatabase TEXT", "database of the user (default: admin)"),
    "authMechanism": ("--authenticationMechanism TEXT", "mechanism, such as MONGODB-X509"),
    "tls": ("--tls", "connect with TLS"),
    "tlsCAFile": ("--tlsCAFile FILE", "CA certificates for validating the server (PEM)"),
    "tlsCertificateKeyFile": ("--tlsCertificateKeyFile FILE", "client certificate and key (PEM)"),
    "tlsCertificateKeyFilePassword": ("--tlsCertificateKeyFilePassword TEXT", "the key's password"),
    "tlsAllowInvalidCertificates": ("--tlsAllowInvalidCertificates", "skip validation (insecure)"),
    "tlsAllowInvalidHostnames": ("--tlsAllowInvalidHostnames", "skip the name's check (insecure)"),
}
"""The spelling and the help of a flag, by the name of its `MongoClient` argument."""
_CONFIG_KEYS: Final = {
    "password": "password",
    "sslPEMKeyPassword": "tlsCertificateKeyFilePassword",
    "uri": "uri",
}
_WITH_PORT: Final = re.compile(r"(?:\[.*\]|[^:]*):(\d+)")


def declare(flags: Flags, *, has_port: bool = True, directory: str = "") -> None:
    """Declare all flags. `directory` is the help of `--dbpath`, if that names the target too."""
    add = flags.section("server").add
    add("--uri URI", f"connection string (default: mongodb://{DEFAULT_ADDRESS}/)")
    add("--host [SET/]HOST[:PORT],…", "server to connect to, instead of --uri")
    flags.container.set_defaults(server_port=None, served_directory=None)
    if has_port:
        add("--port PORT", "port of --host (default: 27017)", type=types.port, dest="server_port")
    if directory:
        add("--dbpath DIR", directory, type=types.path, dest="served_directory")
    declare_login(flags)


def declare_login(flags: Flags) -> None:
    add = flags.section("authentication and TLS").add
    for name, (spelling, text) in _LOGIN.items():
        # A bare -p asks for the password, as in mongosh.
        settings: Document = {"nargs": "?"} if name == "password" else {}
        add(spelling, text, dest=name, **settings)
    add("--passwordFile FILE", "read the password from this file")
    text = f"a YAML file with {', '.join(_CONFIG_KEYS)}, as for MongoDB's tools; flags override it"
    add("--config FILE", text)


def target_of(
    options: argparse.Namespace,
    address: str | None = None,
    *,
    default: str = DEFAULT_ADDRESS,
    is_strict: bool = True,
    logs_in: bool = True,
) -> Target:
    """Return what the flags and a positional `address` name.

    A tool that `logs_in` asks for a missing password. Raises UsageError if the flags contradict
    each other.
    """
    given = _read_config(options.config) if options.config else {}
    stored_uri = given.pop("uri", None)
    uris = [one for one in (address, getattr(options, "uri", None)) if one is not None]
    uris = uris or ([stored_uri] if stored_uri else [])
    host, port = getattr(options, "host", None), getattr(options, "server_port", None)
    if len(uris) + bool(host or port) > 1:
        raise UsageError("give either one address or connection string, or --host and --port")
    text = uris[0] if uris else _uri_of(host or "127.0.0.1", port) if host or port else None
    given |= {name: getattr(options, name) for name in _LOGIN if getattr(options, name)}
    if options.passwordFile:
        if options.password:
            raise UsageError("give either --password or --passwordFile")
        given["password"] = _read_password(options.passwordFile)
    if directory := getattr(options, "served_directory", None):
        if text is not None or given:
            raise UsageError("--dbpath replaces the address, the login and TLS; omit those options")
        return Target(directory=directory)
    text = (default or None) if text is None else text
    target = Target() if text is None else Target.parse(text, is_strict=is_strict)
    login = _login(target, given)
    if "username" not in login:
        if "password" in given and not options.password:
            file = options.passwordFile or options.config
            raise UsageError(f"the password in {file} needs a user", "add --username")
    elif logs_in and login.get("authMechanism") not in EXTERNAL_MECHANISMS:
        login["password"] = login.get("password") or _ask_password(login["username"])
    return target._replace(login=login)


def flags_of(target: Target) -> list[str]:
    """Return the flags with which another tool reaches a target, without its secrets."""
    if target.directory:
        return [f"--dbpath={target.directory}"]
    query = f"?replicaSet={target.set_name}" if target.set_name else ""
    flags = [f"--uri=mongodb://{','.join(target.hosts)}/{query}"]
    for name, (spelling, _) in _LOGIN.items():
        if (value := target.login.get(name)) and "password" not in name.lower():
            flag = spelling[spelling.index("--") :].split()[0]
            flags.append(flag if value is True else f"{flag}={value}")
    return flags


def _uri_of(host: str, port: int | None) -> str:
    set_name, _, hosts = host.rpartition("/")
    if ":" in set_name:
        raise UsageError("--host takes no connection string", "give it with --uri")
    names = []
    for name in hosts.split(","):
        own = _WITH_PORT.fullmatch(name)
        if port and own and int(own[1]) != port:
            raise UsageError("--host and --port name different ports", "give only one")
        names.append(join_address(name.strip("[]"), port) if port and not own else name)
    return ",".join(names) + (f"/?{urlencode({'replicaSet': set_name})}" if set_name else "")


def _login(target: Target, given: Document) -> Document:
    if any(name.startswith("tls") for name in given):
        given["tls"] = True
    for name in sorted(given.keys() & target.login.keys()):
        # The database of a connection string is only the default of `authSource`.
        is_stated = name != "authSource" or "authsource" in target.options
        if is_stated and given[name] != target.login[name]:
            raise UsageError(f"a flag and the connection string differ in {name}", "give only one")
    login = {**target.login, **given}
    if "username" in given and "authSource" not in given and "authsource" not in target.options:
        login.pop("authSource", None)  # the default of --authenticationDatabase applies
    return login


def _ask_password(user: str) -> str:
    """Ask at the terminal. Without one, the first line of the standard input is the password."""
    try:
        with warnings.catch_warnings(action="error", category=getpass.GetPassWarning):
            password = getpass.getpass(f"Password for {user}: ")
    except getpass.GetPassWarning:
        password = _first_line_of_input()
    except EOFError:
        password = ""
    if not password:
        remedy = "give it with --passwordFile or --config"
        raise UsageError(f"there is no password for {user}", remedy)
    return password


def _first_line_of_input() -> str:
    """Read without a buffer, which would also consume the documents or the script that follow."""
    if sys.stdin is None:
        return ""
    with io.FileIO(sys.stdin.fileno(), closefd=False) as unbuffered:
        return os.fsdecode(unbuffered.readline()).rstrip("\r\n")


def _read(path: str) -> str:
    try:
        return read_text_file(path)
    except (OSError, TextError) as error:
        raise UsageError(f"cannot read {path}: {getattr(error, 'strerror', error)}") from None


def _read_password(path: str) -> str:
    password = _read(path).rstrip("\r\n")
    if not password or "\n" in password:
        raise UsageError(f"{path} must have one line, which is the password")
    return password


def _read_config(path: str) -> Document:
    """Return the options of a file. No message quotes its text, which may be a password."""
    yaml = libraries.yaml
    try:
        fields = yaml.load(_read(path), yaml.BaseLoader) or {}  # it leaves `0123` a string
    except yaml.YAMLError as error:
        line = error.problem_mark.line + 1 if hasattr(error, "problem_mark") else 1
        raise UsageError(f"{path}, line {line}: not valid YAML", "quote the value") from None
    is_valid = isinstance(fields, dict) and fields.keys() <= _CONFIG_KEYS.keys()
    if not is_valid or not all(isinstance(value, str) for value in fields.values()):
        raise UsageError(f"{path} may have only these keys, with texts: {', '.join(_CONFIG_KEYS)}")
    return {_CONFIG_KEYS[key]: value for key, value in fields.items() if value}
