"""The directory entries of lines."""

from psdb_base.encoding.extjson import EXACT
from psdb_store.files.data_file import deletion_line, record_line, record_lines
from psdb_store.files.line_reader import IS_EXACT, entries_of, moved_entries


def test_written_and_moved_lines_have_the_entries_that_a_scan_finds():
    texts = [b'{"%b":"%d"}' % (b"a" if n % 3 else EXACT.encode(), 7**n) for n in range(40)]
    rids = list(range(1, 41))
    lines = list(map(record_line, rids, texts))
    assert record_lines(rids, texts, 7) == (b"".join(lines), entries_of(lines, 7))
    assert entries_of([*lines, deletion_line(3)], 7) == [*entries_of(lines, 7), 0]
    moved = moved_entries(entries_of(lines, 2**33 + 5)[::2], lines[::2], 90)
    assert moved == entries_of(lines[::2], 90)
    assert {entry & IS_EXACT for entry in moved} == {0, IS_EXACT}
