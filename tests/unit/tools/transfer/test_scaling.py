"""Reading takes linear work and constant memory. Work is counted in calls, not in time."""

from __future__ import annotations

import cProfile
import io
import tracemalloc
from pathlib import Path

import pytest

from psdb.transfer import spool
from psdb.transfer.errors import TransferError
from psdb.transfer.extended_json import reader as json_reader
from psdb.transfer.importing.reader import read_input
from psdb.transfer.options import ReadOptions

TEXT = "x" * 200
FORMATS = {
    "csv": ("n,text\n", f'%d.5,"{TEXT}"\n', ""),
    "jsonl": ("", f'{{"n":{{"$numberLong":"%d"}},"text":"{TEXT}"}}\n', ""),
    "json": ("[", f'{{"n":%d,"text":"{TEXT}"}},', "]"),
}


def measure(path: Path, rows: int) -> tuple[int, int]:
    """Return the number of function calls and the peak memory for reading a file."""
    start, row, end = FORMATS[path.suffix[1:]]
    path.write_text(start + "".join(row % n for n in range(rows)) + end)
    tracemalloc.start()
    try:
        with cProfile.Profile() as profile, read_input(path, ReadOptions()) as checked:
            assert sum(1 for _ in checked.spool) == rows
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    return sum(entry.callcount for entry in profile.getstats()), peak


@pytest.mark.long
@pytest.mark.parametrize("suffix", FORMATS)
def test_ten_times_the_rows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, suffix: str) -> None:
    monkeypatch.setattr(json_reader, "_CHUNK_CHARACTERS", 8 * 1024)
    monkeypatch.setattr(spool, "_BLOCK_ITEMS", 25)  # CPython 3.11 hoards freed tuples of 20
    small_calls, small_peak = measure(tmp_path / f"small.{suffix}", 200)
    large_calls, large_peak = measure(tmp_path / f"large.{suffix}", 2000)
    assert large_calls < 11 * small_calls
    assert large_peak < 1.5 * small_peak


def test_a_syntax_error_does_not_buffer_the_rest_of_the_input() -> None:
    source = io.StringIO('{"a": oops}\n' + '{"a": 1}\n' * 500_000)
    with pytest.raises(TransferError, match="line 1"):
        list(json_reader.JsonReader(source, legacy=False))
    assert source.tell() < 600_000
