"""An overlay answers as the real disk does, and changes that only when it is committed."""

from __future__ import annotations

import random
from contextlib import closing

import pytest

from psdb_world.files import overlay_disk
from psdb_world.files.overlay_disk import OverlayDisk
from psdb_world.files.read_only_disk import ReadOnlyDisk
from psdb_world.real import RealDisk
from support.slices import sample
from support.small_disks import fingerprint

DIRECTORIES = ("a", "b", "b/c", "link")


def step(disk, root, rng):
    directory = f"{root}/{rng.choice(DIRECTORIES)}"
    path, other = f"{directory}/{rng.randrange(3)}", f"{root}/a/{rng.randrange(3, 5)}"
    match rng.randrange(8):
        case 0:
            return disk.make_dirs(directory)
        case 1:
            return disk.remove(path)
        case 2:
            return disk.remove_dir(f"{root}/b/c")
        case 3:
            return disk.rename(*rng.sample([path, other], 2))
        case 4:
            return disk.list(directory), disk.exists(path) and disk.read(path)
    with closing(disk.open(path)) as file:
        file.truncate(max(0, file.size() - rng.randrange(8)))
        file.write(rng.randbytes(rng.randrange(20)))
        return file.size(), file.read_at(rng.randrange(20), rng.randrange(40))


def play(disk, root, seed):
    rng, answers = random.Random(seed), []
    for _ in range(150):
        try:
            answers.append(step(disk, root, rng))
        except OSError as error:
            answers.append(error.errno)
    return answers


def tree(root):
    return {path.relative_to(root): content for path, (_, content) in fingerprint(root).items()}


@pytest.mark.parametrize("seed", sample(range(30), 5))
def test_generated_operations(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(overlay_disk, "_MEMORY_BYTES", 16)
    plain, covered, real, overlay = tmp_path / "p", tmp_path / "c", RealDisk(), OverlayDisk()
    for root in (plain, covered):
        (root / "a").mkdir(parents=True)
        (root / "link").symlink_to("a")
        play(real, root, -seed)
    before = fingerprint(covered)
    files = real.open(f"{plain}/open"), overlay.open(f"{covered}/open")
    assert play(overlay, covered, seed + 100) == play(real, plain, seed + 100)
    assert fingerprint(covered) == before
    overlay.commit(lambda _path: False)
    for file in files:
        file.write(b"later")
        file.close()
    assert tree(covered) == tree(plain)
    assert play(overlay, covered, seed + 200) == play(real, plain, seed + 200)


def test_a_file_that_another_process_has_changed_prevents_the_commit(tmp_path):
    (path := tmp_path / "journal").write_bytes(b"old")
    with closing((disk := OverlayDisk()).open(str(path))) as file:
        file.truncate(1)
    path.write_bytes(b"old and new")
    with pytest.raises(OSError, match="changed by another process"):
        disk.commit(lambda _path: False)
    assert (path.read_bytes(), disk.is_read_only) == (b"old and new", True)


@pytest.mark.parametrize("method", ["lock", "make_dirs", "refresh", "remove", "remove_dir"])
def test_the_disk_of_the_tools_refuses_changes(tmp_path, method):
    with pytest.raises(OSError, match="Read-only"):
        getattr(ReadOnlyDisk(), method)(str(tmp_path))


@pytest.mark.parametrize("look", ["exists", "list"])
def test_a_file_that_another_process_has_created_prevents_the_commit(tmp_path, look):
    disk, path = OverlayDisk(), tmp_path / "journal/1"
    disk.lock(str(tmp_path / "lock"))
    assert not getattr(disk, look)(str(path if look == "exists" else path.parent))
    path.parent.mkdir()
    path.write_bytes(b"theirs")
    before = fingerprint(tmp_path)
    with pytest.raises(OSError, match="changed by another process"):
        disk.commit(lambda _path: False)
    assert fingerprint(tmp_path) == before


def test_a_read_never_returns_bytes_of_another_version(tmp_path):
    (path := tmp_path / "data").write_bytes(b"old")
    with closing((disk := OverlayDisk()).open(str(path))) as file:
        path.unlink()
        path.write_bytes(b"newer")
        assert file.read_at(0, 9) == b"old"
        with pytest.raises(OSError, match="changed by another process"):
            disk.read(str(path))
