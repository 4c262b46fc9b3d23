"""`config.changelog` and `config.actionlog` are capped."""

from __future__ import annotations

import pytest

from psdb_configsvr.catalog import store
from sim.operations.scripted import NS, scripted


@scripted
async def test_new_logs_have_the_sizes_of_mongodb(cluster):
    reply = await cluster.reply("config", listCollections=1, filter={"options.capped": True})
    sizes = {row["name"]: row["options"]["size"] for row in reply["cursor"]["firstBatch"]}
    assert sizes == {"actionlog": 20971520, "changelog": 209715200}


@pytest.mark.long
@scripted
async def test_an_existing_log_keeps_its_latest_events(cluster, monkeypatch):
    config = cluster.primary()
    engine = config.member.engine
    await engine.set_options(engine.collection("config", "changelog"), {})
    await cluster.shard(splits=range(30))
    before = await cluster.config("changelog")
    monkeypatch.setitem(store.LOG_BYTES, "changelog", 4096)
    config.cut_power()
    await config.start()
    await cluster.until(
        lambda: getattr(config.member.engine.collection("config", "changelog"), "is_capped", False)
    )
    await cluster.admin(split=NS, middle={"k": 100})
    *kept, new = await cluster.config("changelog")
    assert (kept, new["what"]) == (before[-len(kept) :], "split")
    assert 3000 < config.member.engine.collection("config", "changelog").data_size_bytes <= 4096
