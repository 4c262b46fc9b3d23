"""A request is one row, however many shards serve it, and Stop ends all of it."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest
from pymongo.errors import OperationFailure

from e2e.cluster.up import Cluster
from e2e.dashboard.dashboards import Dashboard
from support.waiting import wait_until

pytestmark = pytest.mark.long
SLOW = {"$where": "sleep(200); return false"}
ROWS = "[aria-label='Running operations'] tbody tr:has-text('shop')"
SLOW_STAGES = [
    {"$set": {"a": {"$function": {"body": "() => sleep(200)", "args": [], "lang": "js"}}}},
    {"$group": {"_id": "$a"}},
]
UNION = {"$unionWith": {"coll": "sharded", "pipeline": SLOW_STAGES}}
REQUESTS = {
    "find": lambda shop: list(shop.sharded.find(SLOW)),
    "update": lambda shop: shop.sharded.update_many(SLOW, {"$set": {"a": 1}}),
    "count": lambda shop: shop.command("count", "plain", query=SLOW),
    "aggregate": lambda shop: list(shop.aggregate([{"$documents": [{}]}, UNION])),
}


@pytest.fixture(scope="module")
def sharded(tmp_path_factory):
    path = tmp_path_factory.mktemp("requests") / "data"
    with Cluster(path, "--shards", "2", "--routers", "2") as cluster:
        client = cluster.client(appname="shop app")
        client.admin.command("shardCollection", "shop.sharded", key={"_id": "hashed"})
        for name in ("sharded", "plain"):
            client.shop[name].insert_many({"_id": n} for n in range(1000))
        with Dashboard(cluster.uri, "--allowWrites") as dashboard:
            yield client, dashboard


@pytest.mark.parametrize("command", REQUESTS)
def test_a_request_has_one_row_and_one_run(page, sharded, command):
    client, dashboard = sharded
    page.visit(dashboard.edit_url)
    with ThreadPoolExecutor() as pool:
        request = pool.submit(REQUESTS[command], client.shop)
        page.wait(ROWS)
        page.browser.does("await page.focus(value)", f"{ROWS} button")
        shown = page.text(f"{ROWS} .duration")
        wait_until(lambda: float(page.text(f"{ROWS} .duration")[:-2]) > float(shown[:-2]) + 2)
        assert page.texts(f"{ROWS} .wide") == ["shop app"]
        page.keys("Enter")  # the button has kept the focus
        with pytest.raises(OperationFailure, match="interrupted"):
            request.result(30)
    wait_until(lambda: not client.admin.command("currentOp", ns={"$regex": "^shop"})["inprog"])
    page.wait(f".slow tr:has(td:text-matches('^{command}')) td.plan:has-text('COLLSCAN')")
    list(dashboard.states(2))  # the logs of all servers have been read
    shapes = dashboard.ask("slowShapes")["shapes"]
    assert [row["count"] for row in shapes if row["command"] == command] == [1]


def test_a_query_beyond_the_time_limit_has_a_plan(page, sharded):
    page.visit(f"{sharded[1].url}#/data/shop/sharded/plan?query={SLOW}")
    page.wait("[aria-label=Total] .gap")
    assert page.texts(".steps .plan.scan") == ["COLLSCAN"] * 2
    assert page.texts(".steps .legend") == []
