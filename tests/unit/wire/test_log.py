"""The server log: JSON and text formats, verbosity, log files and robustness to bad values."""

from __future__ import annotations

import gc
import json
import os
import re
import weakref

import pytest
from bson import ObjectId, Timestamp
from hypothesis import given
from hypothesis import strategies as st

from psdb_world.logs import log_writer
from psdb_world.logs.log_format import LINES_KEPT, STRING_BYTES_MAX
from psdb_world.logs.log_writer import Output, RealLog
from support.waiting import wait_until


class Clock:
    def __init__(self, now=1_700_000_000_123):
        self.now = now

    def now_ms(self):
        return self.now

    def monotonic(self):
        return 0.0


class Written:
    """An output that records its writes."""

    def __init__(self):
        self.lines = []

    def write(self, line):
        self.lines.append(line)


def logger(output=None, **options):
    """Return a logger as components have one."""
    return RealLog(Clock(), output, **options).logger.bind(component="COMMAND")


def attributes(log):
    return [json.loads(line).get("attr") for line in log.recent()]


def test_the_shape_of_a_line():
    output = Written()
    log = RealLog(Clock(), output, service="S").logger
    network = log.bind(component="NETWORK", ctx="conn1", remote="h:1")
    network.info(22943, "Connection accepted", connectionCount=3)
    log.bind(component="CONTROL").warning(22120, "Access control is not enabled")
    first, second = output.lines
    assert first == (
        '{"t":{"$date":"2023-11-14T22:13:20.123+00:00"},"s":"I","c":"NETWORK","id":22943,'
        '"svc":"S","ctx":"conn1","msg":"Connection accepted",'
        '"attr":{"remote":"h:1","connectionCount":3}}'
    )
    assert second == (
        '{"t":{"$date":"2023-11-14T22:13:20.123+00:00"},"s":"W","c":"CONTROL","id":22120,'
        '"svc":"S","ctx":"main","msg":"Access control is not enabled"}'
    )
    assert log.recent() == output.lines
    assert log.warnings() == output.lines[1:]


def test_severities():
    log = logger()
    log.info(1, "x")
    log.warning(1, "x")
    log.error(1, "x")
    log.fatal(1, "x")
    assert [json.loads(line)["s"] for line in log.recent()] == ["I", "W", "E", "F"]


def test_timestamps_advance():
    clock = Clock()
    log = RealLog(clock).logger
    for now in (0, 999, 1000, 951_782_400_005):
        clock.now = now
        log.info(1, "x")
    assert [json.loads(line)["t"]["$date"] for line in log.recent()] == [
        "1970-01-01T00:00:00.000+00:00",
        "1970-01-01T00:00:00.999+00:00",
        "1970-01-01T00:00:01.000+00:00",
        "2000-02-29T00:00:00.005+00:00",
    ]


def test_the_text_format_has_one_line_per_entry():
    output = Written()
    log = logger(output, readable=True, colors=True)
    log.info(23016, "Waiting for connections", port=27017, tls=[1, 2])
    log.warning(2, "careful")
    first, second = output.lines
    assert re.fullmatch(
        r"22:13:20.123 I  COMMAND  Waiting for connections  port=27017 tls=\[1, 2\]", first
    )
    assert second == "\033[33m22:13:20.123 W  COMMAND  careful\033[0m"
    assert attributes(log)[0] == {"port": 27017, "tls": [1, 2]}


def test_terminal_control_characters_are_escaped():
    output = Written()
    log = logger(output, readable=True)
    log.warning(1, "x", app="\033[2J\n\x07evil", o=["\033"])
    (line,) = output.lines
    assert line.isprintable()


TEXT = st.text(st.characters(codec=None, exclude_categories=[]))
VALUES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats()
    | TEXT
    | st.binary()
    | st.builds(ObjectId)
    | st.just(Timestamp(1, 2)),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=8,
)


@pytest.mark.long
@given(st.dictionaries(TEXT, VALUES, max_size=4), st.booleans())
def test_any_attributes_give_one_line_of_json(attr, readable):
    output = Written()
    log = logger(output, readable=readable)
    log.info(51803, "Slow query", **attr)
    (line,) = log.recent()
    assert json.loads(line)["msg"] == "Slow query"
    (text,) = output.lines
    text.encode()
    assert "\n" not in line + text
    if not readable:
        assert text == line


def test_values_json_has_no_form_for():
    log = logger()
    cycle = []
    cycle.append(cycle)
    log.info(1, "x", oid=ObjectId(b"a" * 12), ts=Timestamp(3, 4))
    log.info(1, "x", cycle=cycle)
    log.info(1, "x", nan=float("nan"), n=1)
    log.info(1, "x", keys={(1, 2): 3})
    first, _, third, _ = attributes(log)
    assert first == {"oid": {"$oid": "61" * 12}, "ts": {"$timestamp": {"t": 3, "i": 4}}}
    assert third == {"nan": "nan", "n": "1"}


@pytest.mark.parametrize("context", [float("inf"), ObjectId(b"b" * 12), None, {}])
def test_a_context_that_is_no_string(context):
    log = logger()
    log.bind(ctx=context).info(1, "x", n=float("nan"))
    assert json.loads(log.recent()[0])["ctx"] == str(context)


def test_halves_of_surrogate_pairs():
    log = logger()
    log.info(1, "x", file="a\udc80é")
    log.recent()[0].encode()
    assert attributes(log) == [{"file": "a\udc80é"}]


def test_long_strings_are_cut():
    log = logger()
    log.info(1, "x", long="y" * (STRING_BYTES_MAX + 5), short="z")
    entry = json.loads(log.recent()[0])
    assert len(entry["attr"]["long"]) == STRING_BYTES_MAX
    assert entry["truncated"] == {"long": {"type": "string", "size": STRING_BYTES_MAX + 5}}
    assert entry["attr"]["short"] == "z"


def test_the_last_lines_are_kept():
    log = logger()
    for i in range(LINES_KEPT + 10):
        log.info(i, "x")
    kept = [json.loads(line)["id"] for line in log.recent()]
    assert kept == list(range(10, LINES_KEPT + 10))


@pytest.mark.long
def test_an_error_in_a_line_is_not_kept_alive():
    class Document(dict):
        pass

    def fail():
        document = Document()
        seen.append(weakref.ref(document))
        raise ValueError("broken")

    seen = []
    log = logger(Written())
    try:
        fail()
    except ValueError as error:
        log.error(1, "x", error=error)
    gc.collect()
    assert attributes(log) == [{"error": "broken"}]
    assert seen[0]() is None


@pytest.mark.parametrize(
    ("verbosity", "component", "level", "written"),
    [
        ({}, "QUERY", 1, False),
        ({"": 1}, "QUERY", 1, True),
        ({"": 1}, "QUERY", 2, False),
        ({"": 9}, "QUERY", 5, True),
        ({"QUERY": 2}, "QUERY", 2, True),
        ({"QUERY": 2}, "INDEX", 1, False),
        ({"": 3, "QUERY": 0}, "QUERY", 1, False),
        ({"": 3, "QUERY": 0}, "INDEX", 3, True),
        ({"": 3, "QUERY": -1}, "QUERY", 3, True),
    ],
)
def test_verbosity(verbosity, component, level, written):
    log = RealLog(Clock())
    for name, value in verbosity.items():
        log.set_verbosity(name, value)
    log.logger.bind(component=component).debug(level, 1, "x")
    assert [json.loads(line)["s"] for line in log.logger.recent()] == [f"D{level}"] * written


# -- files and pipes ------------------------------------------------------------------------------


def test_a_file_is_private_and_rotates(tmp_path):
    path = tmp_path / "psdb.log"
    log = RealLog(Clock(), Output.to_file(str(path)))
    names = ["psdb.log.2023-11-14T22-13-20", "psdb.log.2023-11-14T22-13-20-2", "psdb.log"]
    for number, _ in enumerate(names):
        log.logger.info(number, "x")
        log.flush()
        assert path.stat().st_mode & 0o777 == 0o600
        if number < 2:
            log.rotate()
    found = [json.loads((tmp_path / name).read_text())["id"] for name in names]
    assert found == [0, 1, 2]
    again = RealLog(Clock(), Output.to_file(str(path)))
    again.logger.info(3, "x")
    again.flush()
    assert len(path.read_text().splitlines()) == 2


def test_a_log_that_is_no_file_does_not_rotate():
    reader, writer = os.pipe()
    for log in (RealLog(Clock()), RealLog(Clock(), Output(writer))):
        log.rotate()
        log.logger.info(1, "x")
        log.flush()
    assert json.loads(os.read(reader, 1000))["id"] == 1


def test_lines_are_dropped_and_counted_when_the_reader_stalls(monkeypatch):
    monkeypatch.setattr(log_writer, "_FLUSH_SECONDS", 0.05)
    monkeypatch.setattr(log_writer, "WAITING_BYTES_MAX", 200_000)
    reader, writer = os.pipe()
    log = RealLog(Clock(), Output(writer))
    for number in range(3000):
        log.logger.info(number, "x" * 100)
    log.flush()
    text = b""

    def is_loss_reported():
        nonlocal text
        text += os.read(reader, 1 << 20)
        return b'"id":7100009' in text

    wait_until(is_loss_reported, seconds=20, interval=0.002)
    lines = [json.loads(line) for line in text.splitlines()]
    kept = len(lines) - 1
    assert 0 < kept < 3000
    assert [line["id"] for line in lines] == [*range(kept), 7100009]
    assert lines[-1]["attr"] == {"lines": 3000 - kept}
    log.logger.info(5000, "x")
    assert json.loads(os.read(reader, 1000))["id"] == 5000


def test_a_pipe_that_others_made_non_blocking():
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    log = RealLog(Clock(), Output(writer))
    for number in range(1000):
        log.logger.info(number, "x" * 200)
    text = b""
    while text.count(b"\n") < 1000:
        text += os.read(reader, 1 << 20)
    assert [json.loads(line)["id"] for line in text.splitlines()] == list(range(1000))


def test_a_full_disk_takes_lines_and_gives_no_error(monkeypatch):
    """A partially written line remains, and the next entry starts on a new line."""
    reader, writer = os.pipe()
    room = [500]
    write = os.write

    def full(descriptor, data):
        if descriptor != writer:
            return write(descriptor, data)
        taken = data[: room[0]]
        if not taken:
            raise OSError(28, "No space left on device")
        room[0] -= len(taken)
        return write(descriptor, taken)

    monkeypatch.setattr(os, "write", full)
    log = RealLog(Clock(), Output(writer))
    for number in range(6):
        log.logger.info(number, "x" * 100)
        log.flush()
    assert len(log.logger.recent()) == 6
    room[0] = 10**6
    log.logger.info(6, "x")
    log.flush()
    lines = os.read(reader, 1 << 20).splitlines()
    assert [json.loads(line)["id"] for line in (*lines[:2], *lines[-2:])] == [0, 1, 6, 7100009]
    assert len(lines) == 5
    assert json.loads(lines[-1])["attr"] == {"lines": 4}


def test_a_closed_pipe_is_no_error():
    reader, writer = os.pipe()
    os.close(reader)
    log = RealLog(Clock(), Output(writer))
    log.logger.info(1, "x")
    log.flush()
    assert len(log.logger.recent()) == 1
