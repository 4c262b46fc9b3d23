"""The progress bar shown while a large data directory loads."""

import asyncio
import io
import json
import sys

from psdb.launch import recovery_bar
from psdb.terminal import progress
from psdb_store.engine import Engine
from psdb_store.options import StoreOptions
from psdb_world.real import real_world


class Terminal(io.StringIO):
    def isatty(self):
        return True


def watch(monkeypatch):
    monkeypatch.setattr(sys, "stderr", Terminal())
    monkeypatch.setattr(progress, "_DELAY_SECONDS", 0)
    monkeypatch.setattr(progress, "REDRAW_SECONDS", 0)
    return sys.stderr


def test_one_bar_for_all_collections(tmp_path, monkeypatch):
    terminal = watch(monkeypatch)

    async def main():
        world, options = real_world(), StoreOptions(on_loading=recovery_bar.of_this_process())
        engine = await Engine.open(world, str(tmp_path))
        for name in "ab":
            collection = await engine.create_collection("d", name, {})
            with engine.unit() as unit:
                unit.put(collection, {"_id": 1})
                unit.commit()
        await engine.close()
        await (await Engine.open(world, str(tmp_path), options=options)).close()

    asyncio.run(main())
    assert f"|{'█' * 15}{' ' * 15}| 50%" in terminal.getvalue()
    assert terminal.getvalue().endswith("\r\x1b[K")


def test_one_bar_for_all_members(tmp_path, monkeypatch):
    terminal, logs = watch(monkeypatch), [tmp_path / name for name in "abc"]
    for log, done in zip(logs, (10, 40), strict=False):
        log.write_text(json.dumps({"id": 7100006, "attr": {"documents": done, "of": 100}}))

    async def main():
        bar = asyncio.create_task(recovery_bar.of_children(logs))
        while not terminal.getvalue() and not bar.done():
            await asyncio.sleep(0.01)

    asyncio.run(main())
    assert "25%  50 documents of 200" in terminal.getvalue()
