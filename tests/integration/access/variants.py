"""Unusual encodings of commands, and a connection that sends them without a driver's checks."""

from __future__ import annotations

import os
import socket
import struct
from decimal import Decimal

import bson
from bson import Binary, Code, Decimal128, Int64, Regex

from psdb_server.auth import client_login
from psdb_server.declarations.table import ALIASES
from psdb_wire.frames import BODY_AT, build_op_msg

VICTIMS = ("c", "d", "e", "x", "y", "x.c", "x.d", "y.c", "x.$cmd", "admin.system.users")
DECOYS = {"c": "mine", "d": "mine", "e": "mine", "x": "home", "y": "home"}
"""Maps each name that the intruder may not access to one that the intruder owns."""
OTHER_COMMANDS = (
    "_configsvrRenameCollection", "aggregate", "delete", "find", "insert", "renameCollection",
    "update",
)  # fmt: skip
"""A router that merges a client's fields into its own request could take these as its target."""


class Pairs(list):
    """A document as a list of `[name, value]`, in which a name can be repeated."""


class Symbol(str):
    __slots__ = ()


def to_pairs(value):
    if isinstance(value, dict):
        return Pairs([name, to_pairs(item)] for name, item in value.items())
    return [to_pairs(item) for item in value] if type(value) is list else value


def encode(pairs):
    elements = b"".join(_element(name, value) for name, value in pairs)
    return struct.pack("<i", len(elements) + 5) + elements + b"\0"


def _element(name, value):
    key = name.encode() + b"\0"
    if type(value) is Pairs:
        return b"\x03" + key + encode(value)
    if type(value) is list:
        return b"\x04" + key + encode((str(at), item) for at, item in enumerate(value))
    element = bson.encode({name: str(value) if type(value) is Symbol else value})[4:-1]
    return b"\x0e" + element[1:] if type(value) is Symbol else element


def _fields(value):
    """Yield every field at any depth, as its document and the `[name, value]` pair."""
    if type(value) is Pairs:
        for pair in value:
            yield value, pair
            yield from _fields(pair[1])
    elif type(value) is list:
        for item in value:
            yield from _fields(item)


def _decoy(value):
    if type(value) is str:
        db, dot, name = value.partition(".")
        return f"home.{name}" if dot and db in DECOYS else DECOYS.get(value, value)
    if type(value) is Pairs:
        return Pairs([name, _decoy(item)] for name, item in value)
    if type(value) is list:
        return [_decoy(item) for item in value]
    return not value if type(value) is bool else value


def _retyped(random, value):
    if type(value) in (bool, int):
        number = int(value)
        return random.choice(
            [Int64(number), float(number), Decimal128(Decimal(number)), number + 0.5, bool(number)]
        )
    if type(value) is str:
        named = Pairs([["db", "x"], ["coll", value]])
        forms = [Symbol(value), Code(value), Binary(value.encode()), [value], named]
        return random.choice([*forms, Regex(value.replace("\0", "")), None])
    return random.choice([[value], Pairs([["0", value]]), None])


def _respelled(random, text):
    return random.choice(
        [
            text.upper(), f"{text}\0", f"mine\0{text}", f"mine.{text}", f"{text}.", f".{text}",
            f"x.{text}", f"../x/{text}", f"system.buckets.{text}", f"$cmd.{text}", "",
        ]
    )  # fmt: skip


def _mutate(random, command):
    """Change the type, spelling, position or repetition of one field, in place."""
    fields = list(_fields(command))
    naming = [field for field in fields if field[1][1] in (*VICTIMS, 0)]
    document, pair = random.choice(naming if naming and random.random() < 0.7 else fields)
    at = next(index for index, other in enumerate(document) if other is pair)
    change = random.choice(["type", "type", "spelling", "name", "order", "repeat", "decoy", "add"])
    if change == "type":
        pair[1] = _retyped(random, pair[1])
    elif change == "spelling" and type(pair[1]) is str:
        pair[1] = _respelled(random, pair[1])
    elif change == "name":
        alias = next((alias for alias, name in ALIASES.items() if name == pair[0]), None)
        document.insert(at + random.randrange(2), [alias or pair[0].lower(), _decoy(pair[1])])
    elif change == "order":
        document.insert(random.randrange(len(document)), document.pop(at))
    elif change == "repeat":
        document.insert(at + random.randrange(2), [pair[0], _decoy(pair[1])])
    elif change == "decoy":
        pair[1] = _decoy(pair[1])
    elif change == "add":
        command[:] = _decoy(command)
        command.append([random.choice(OTHER_COMMANDS), random.choice(VICTIMS)])


def variant(random, db, command):
    """Return a message with a randomly varied command, and a description of it."""
    pairs = to_pairs({**command, "$db": db})
    if random.random() < 0.3:  # Only the secondary targets remain forbidden.
        pairs[0][1] = _decoy(pairs[0][1])
    for _ in range(random.choice((1, 1, 2, 3))):
        _mutate(random, pairs)
    sequences = []
    for pair in pairs[1:]:
        is_batch = type(pair[1]) is list and pair[1] and all(type(one) is Pairs for one in pair[1])
        # A repeated sequence is a protocol error, which closes the connection.
        if is_batch and random.random() < 0.3 and pair[0] not in dict(sequences):
            sequences.append((pair[0], list(map(encode, pair[1]))))
            pairs[:] = [other for other in pairs if other is not pair]
    return build_op_msg(1, 0, encode(pairs), sequences=sequences), f"{pairs} {sequences}"


class AuthenticatedSocket:
    def __init__(self, port, user):
        self._socket = socket.create_connection(("127.0.0.1", port), 60)
        self._replies = self._socket.makefile("rb")
        host = client_login.client_host("", {"user": user, "pwd": "p"})
        exchange = client_login.parse(host, os.urandom)[1]()
        try:
            message = next(exchange)
            while True:
                message = exchange.send(self._exchange(message))
        except StopIteration:
            pass

    def _exchange(self, message):
        self._socket.sendall(message)
        header = self._replies.read(4)
        return header + self._replies.read(struct.unpack("<i", header)[0] - 4)

    def reply_to(self, message):
        return self._exchange(message)[BODY_AT:]

    def close(self):
        self._replies.close()
        self._socket.close()
