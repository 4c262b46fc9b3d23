"""A derived file is read back whole, or is refused."""

from __future__ import annotations

import pytest

from psdb_store.files.derived import DerivedFileError, open_derived, remove_derived, write_derived
from psdb_world.real import RealDisk
from support.simdisk import SimDisk

PATH = "/data/derived/1/2"
PAGES = [b"first", b"", b"third"]


def read(disk, identity="mine", checksum=None):
    file = open_derived(disk, PATH, identity, checksum)
    return file.header, [file.page(number) for number in range(file.page_count)]


def test_any_damage_is_detected():
    disk = SimDisk()
    write_derived(disk, PATH, "mine", b"header", PAGES)
    assert read(disk) == (b"header", PAGES)
    data = disk.read(PATH)
    flipped = [data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :] for at in range(len(data))]
    for damaged in [*flipped, *(data[:size] for size in range(len(data))), data + b"\0"]:
        disk.put(PATH, damaged)
        with pytest.raises(DerivedFileError):
            read(disk)


def test_another_or_a_missing_file_is_refused():
    disk = SimDisk()
    first = write_derived(disk, PATH, "mine", b"", PAGES)
    assert read(disk, checksum=first.checksum)[1] == PAGES
    write_derived(disk, PATH, "mine", b"", PAGES[::-1])
    for attempt in (lambda: read(disk, "other"), lambda: read(disk, checksum=first.checksum)):
        with pytest.raises(DerivedFileError, match="other data"):
            attempt()
    with pytest.raises(DerivedFileError, match="checksum"):
        first.page(0)
    remove_derived(disk, "/data/derived/1")
    with pytest.raises(DerivedFileError, match="missing"):
        read(disk)
    assert disk.list("/data/derived") == []


def test_removal_spares_readers_and_the_targets_of_links(tmp_path):
    disk, outside = RealDisk(), tmp_path / "outside"
    outside.mkdir()
    (outside / "kept").touch()
    file = write_derived(disk, f"{tmp_path}/1/2", "mine", b"", PAGES)
    (tmp_path / "1" / "3").symlink_to(outside)
    file.hold_open()
    remove_derived(disk, f"{tmp_path}/1")
    assert file.page(2) == b"third"
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["kept", "outside"]
