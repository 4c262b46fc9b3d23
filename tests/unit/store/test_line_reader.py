"""The directory entries of lines."""

from psdb_base.encoding.extjson import EXACT
from psdb_store.files.data_file import record_lines
from psdb_store.files.line_reader import IS_EXACT, entries_of, moved_entries


def test_moved_lines_have_the_entries_that_a_scan_finds():
    texts = [b'{"%b":"%d"}' % (b"a" if n % 3 else EXACT.encode(), 7**n) for n in range(40)]
    lines = record_lines(list(range(1, 41)), texts)
    moved = moved_entries(entries_of(lines, 2**33 + 5)[::2], lines[::2], 90)
    assert moved == entries_of(lines[::2], 90)
    assert {entry & IS_EXACT for entry in moved} == {0, IS_EXACT}
