"""A damaged member is whole or refused, and a repair keeps what is intact."""

import random

import pytest

from psdb_base.documents.order import key
from psdb_base.encoding.bson_codec import encode
from psdb_store.errors import StorageDamagedError
from psdb_store.repair.rebuild import rebuild
from psdb_store.repair.salvage import Salvage
from support.simdisk import SimDisk
from support.store_kit import DBPATH, check_consistent, open_engine, put, run, state_of
from support.thresholds import draw_page_thresholds, shrunk

DATA = f"{DBPATH}/data/d/c/00000001.jsonl"


@pytest.fixture(autouse=True)
def _spilling():
    with shrunk(draw_page_thresholds(random.Random(1))):
        yield


def build(**options):
    """Return the files after a first and a second run, and the final state."""
    disk = SimDisk()

    async def scenario(world):
        engine = await open_engine(world, segment_bytes=600, **options)
        c = await engine.create_collection("d", "c", {"validator": {"n": {"$gte": 0}}})
        await engine.create_index(c, {"v": 2, "key": {"n": 1}, "name": "n_1", "unique": True})
        for n in range(10):
            await put(engine, c, {"_id": n, "n": n})
        await engine.close()
        older = disk.files()
        engine = await open_engine(world, segment_bytes=600, **options)
        c = engine.collection("d", "c")
        await put(engine, c, *({"_id": n, "n": n} for n in range(10, 20)))
        with engine.unit() as unit:
            unit.update(c, c.records[1], encode({"_id": 0, "n": 100}))
            unit.delete(c, c.records[2])
            unit.commit()
        await put(engine, await engine.create_collection("d", "other", {}), {"_id": 1})
        state = state_of(engine)
        await engine.close()
        return older, disk.files(), state

    return run(scenario, disk)


def disk_with(files):
    disk = SimDisk()
    disk.load({f"{DBPATH}/psdb.lock": b"", **files})
    return disk


async def started(world):
    await (await open_engine(world)).close(save=False)


async def opened(world):
    engine = await open_engine(world)
    try:
        check_consistent(engine)
        return state_of(engine)
    finally:
        await engine.close(save=False)


async def repaired(world):
    salvage = Salvage(world, DBPATH)
    rebuild(world, salvage)
    return salvage.findings


@pytest.mark.long
@pytest.mark.parametrize("seed", range(60))
def test_one_or_two_mistakes_give_all_the_data_or_an_error(seed):
    older, files, state = build()
    rng = random.Random(seed)
    count = rng.choice([1, 2])
    for victim in rng.sample([*files, f"{DBPATH}/journal/", f"{DBPATH}/data/"], count):
        how = rng.choice(["remove", "truncate", "damage", "older"])
        for path in [path for path in files if path.startswith(victim) and files[path]]:
            data = files.pop(path)
            at = rng.randrange(len(data))
            if how == "truncate":
                files[path] = data[:at]
            elif how == "damage":
                files[path] = data[:at] + b"#" * 20 + data[at + 20 :]
            elif how == "older" and path in older:
                files[path] = older[path]
    disk = disk_with(files)
    before = disk.files()
    try:
        run(started, disk)
    except StorageDamagedError:
        assert disk.files() == before
    try:
        assert run(opened, disk) == state
    except StorageDamagedError as error:
        damaged = error.path
    else:
        return
    assert disk.files().get(damaged) == before.get(damaged)
    findings = run(repaired, disk)
    recovered = run(opened, disk)
    # The journal is complete here, so it and the checkpoint each hold everything.
    assert recovered == state or (count == 2 and findings)


def test_data_files_alone_are_refused_and_then_loaded():
    _, files, state = build()
    disk = disk_with({path: data for path, data in files.items() if "/data/" in path})
    with pytest.raises(StorageDamagedError, match=r"journal and manifest\.json are missing"):
        run(opened, disk)
    assert "d.c: its options and older indexes are lost" in run(repaired, disk)
    assert run(opened, disk)["d.c"]["records"] == state["d.c"]["records"]


def test_a_damaged_line_loses_one_document_once_the_journal_is_trimmed():
    _, files, state = build(oplog_bytes=0)
    files[DATA] = files[DATA].replace(b'"n":5}', b'"n":#}')
    disk = disk_with(files)
    assert run(repaired, disk) == [
        f"{DATA}:7: the line is damaged",
        "d.c: 1 of 19 documents are lost",
    ]
    del state["d.c"]["records"][6]
    assert run(opened, disk) == state
    assert disk.files()[DATA.replace("/data/", "/damaged/1/data/")] == files[DATA]


@pytest.mark.long
def test_a_repair_survives_a_power_failure_at_any_point():
    _, files, state = build()
    files[DATA] = files[DATA].replace(b'"n":5}', b'"n":#}')
    disk, images, rng = disk_with(files), [], random.Random(1)
    disk.before = lambda *_: images.append(disk.crash(rng))
    run(repaired, disk)
    assert len(images) > 50
    for image in images:
        try:
            assert run(opened, image) == state
        except StorageDamagedError:
            run(repaired, image)
            assert run(opened, image) == state


def test_a_missing_newest_segment_is_refused():
    disk = SimDisk()

    async def write(world):
        engine = await open_engine(world, segment_bytes=300)
        c = await engine.create_collection("d", "c", {})
        for n in range(6):
            await put(engine, c, {"_id": n})

    run(write, disk)
    files = disk.files()
    del files[max(path for path in files if "/journal/" in path)]
    with pytest.raises(StorageDamagedError, match="the newest segment is missing"):
        run(opened, disk_with(files))


def update(engine, c, id_, document):
    """Log a change as a diff, like an update with operators."""
    record = c.by_id(key(id_))
    with engine.unit() as unit:
        unit.update(c, record, encode(document), kind="operators")
        unit.commit()


def orders(*, saved_between=False):
    """Return files whose journal has two dependent diffs of each order, but not its insert."""

    async def scenario(world):
        engine = await open_engine(world, segment_bytes=300, oplog_bytes=0)
        c = await engine.create_collection("d", "c", {})
        await put(engine, c, *({"_id": n, "status": "new", "lock": "w"} for n in range(3)))
        await put(engine, await engine.create_collection("d", "logs", {}), {"_id": "log"})
        await engine.close()
        engine = await open_engine(world, compact_garbage_bytes=10**6)
        c = engine.collection("d", "c")
        for fields in ({"status": "paid", "lock": "w"}, {"status": "shipped"}):
            for n in range(3):
                update(engine, c, n, {"_id": n, **fields})
            if saved_between:
                await engine.checkpoint()
        state = state_of(engine)
        await engine.close()
        return world.disk.files(), state

    return run(scenario, SimDisk())


def damaged(files, old, new):
    (path,) = (path for path in files if "/data/" in path and old in files[path])
    return disk_with(files | {path: files[path].replace(old, new)})


def test_saved_diffs_do_not_revert_the_documents_of_an_intact_file():
    files, state = orders()
    disk = damaged(files, b'"log"', b'"l#g"')
    assert not [finding for finding in run(repaired, disk) if "d.c" in finding]
    assert run(opened, disk)["d.c"] == state["d.c"]


@pytest.mark.parametrize("saved_between", [False, True])
def test_saved_diffs_restore_a_damaged_line_and_leave_its_neighbors(saved_between):
    files, state = orders(saved_between=saved_between)
    disk = damaged(files, b'1,"status":"shipped"', b'1,"status":"shi#ped"')
    assert run(repaired, disk) == [f"{DATA}:{9 if saved_between else 6}: the line is damaged"]
    assert run(opened, disk) == state


def test_the_data_files_and_their_diffs_need_no_manifest():
    files, state = orders()
    del files[f"{DBPATH}/manifest.json"]
    disk = disk_with(files)
    run(repaired, disk)
    assert run(opened, disk)["d.c"]["records"] == state["d.c"]["records"]


def test_a_document_that_is_outdated_or_lost_is_named():
    files, _ = orders()
    without_log = {path: data for path, data in files.items() if "/journal/" not in path}
    disk = damaged(without_log, b'1,"status":"shipped"', b'1,"status":"shi#ped"')
    outdated = 'd.c: the document {"_id":1} may be outdated: its later line data/d/c/00000001'
    assert run(repaired, disk)[-1] == f"{outdated}.jsonl:6 is damaged"
    disk = damaged(files, b'"_id":2,', b'"_id":#,')
    assert 'd.c: the document {"_id":2} is lost' in run(repaired, disk)[-1]
