"""Storage on file systems that differ from a local Linux one: FUSE mounts, FAT and file servers."""

import os
import shutil
import subprocess

import pytest
from pymongo import MongoClient

from psdb.directory.backup_files import create_empty
from psdb.directory.data_directory import DirectoryError
from psdb_shardsvr.pipelines import spill
from psdb_world.real import RealDisk, real_world
from support.servers import Server


@pytest.fixture(params=["bindfs", "mergerfs"])
def mounted(request, tmp_path):
    if not shutil.which(request.param):
        pytest.skip(f"needs {request.param}")
    branches = [tmp_path / "a", tmp_path / "b"][: 1 + (request.param == "mergerfs")]
    for directory in (*branches, pool := tmp_path / "pool"):
        directory.mkdir()
    options = ["-o", "minfreespace=1M"] if request.param == "mergerfs" else []
    command = [request.param, *options, ":".join(map(str, branches)), pool]
    if (result := subprocess.run(command, capture_output=True, check=False)).returncode:
        pytest.skip(f"cannot mount: {result.stderr}")
    yield pool
    subprocess.run(["fusermount", "-uz", pool], check=True)


@pytest.mark.external
@pytest.mark.parametrize("end", [Server.stop, Server.kill])
def test_a_padded_journal_is_read_back_from_a_fuse_mount(mounted, tmp_path, end):
    server = Server.up(mounted / "db")
    server.log_path = tmp_path / "log"
    for count in (0, 50, 100):
        with server, MongoClient(server.uri) as client:
            assert [row["_id"] for row in client.d.c.find()] == [*range(count)]
            for n in range(count, count + 50):
                client.d.c.insert_one({"_id": n})
            client.close()
            end(server)


def test_writes_do_not_depend_on_the_flags_of_a_descriptor(tmp_path, monkeypatch):
    monkeypatch.setattr("fcntl.fcntl", lambda *_: 0)  # FUSE ignores a change of the flags
    file = RealDisk().open(str(tmp_path / "file"))
    file.write(b"a")
    file.pad(6)
    file.write(b"bc")
    file.close()
    assert (tmp_path / "file").read_bytes() == b"abc   "


def test_an_empty_file_may_have_a_placeholder_inode_number(tmp_path, monkeypatch):
    def like_fat(stat):
        def call(*args, **kwargs):
            status = stat(*args, **kwargs)
            return status if status.st_size else os.stat_result((status[0], 999, *status[2:]))

        return call

    monkeypatch.setattr(os, "stat", like_fat(os.stat))
    monkeypatch.setattr(os, "fstat", like_fat(os.fstat))
    file = RealDisk().open(str(tmp_path / "file"))
    file.write(b"a")
    file.fdatasync()
    (tmp_path / "other").write_bytes(b"b")
    (tmp_path / "other").replace(tmp_path / "file")
    with pytest.raises(OSError, match="removed or replaced"):
        file.fdatasync()
    file.close()


def test_startup_leaves_the_entries_of_a_file_server_in_the_spill_directory(tmp_path):
    (tmp_path / "spill" / "@eaDir").mkdir(parents=True)
    (tmp_path / "spill" / ("0a" * 16)).touch()
    spill.sweep(real_world(), str(tmp_path))
    assert [path.name for path in (tmp_path / "spill").iterdir()] == ["@eaDir"]


def test_a_restore_ignores_the_entries_of_a_file_manager_and_names_others(tmp_path):
    (tmp_path / ".DS_Store").touch()
    create_empty(tmp_path)
    (tmp_path / ".hidden").touch()
    with pytest.raises(DirectoryError, match=r"it holds \.hidden"):
        create_empty(tmp_path)
