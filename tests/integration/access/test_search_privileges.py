"""The privileges of the search stages and commands, also when a router works on the shards."""

from __future__ import annotations

import pytest

from integration.access.conftest import create_user, deployment, logged_in
from support.errors import code_of
from support.search_kit import create, matching, nearest, vector_index

SYNONYMS = {
    "mappings": {"dynamic": True},
    "synonyms": [{"name": "s", "analyzer": "lucene.standard", "source": {"collection": "words"}}],
}


@pytest.mark.long
@pytest.mark.parametrize("kind", ["shardsvr", "up", "two shards"])
def test_each_action_permits_only_its_own_operation(kind, tmp_path):
    text = matching("emmet")
    text["$search"]["text"]["synonyms"] = "s"
    indexes = [vector_index(), {"definition": SYNONYMS}]
    operations = [
        ("createSearchIndexes", lambda c: create(c, indexes), ["vectors", "default"]),
        ("find", lambda c: [row["_id"] for row in c.aggregate([nearest([1, 0, 0, 0])])], [1]),
        ("find", lambda c: [row["_id"] for row in c.aggregate([text])], [1]),
        ("listSearchIndexes", lambda c: len(list(c.list_search_indexes())), 2),
        ("updateSearchIndex", lambda c: c.update_search_index("default", SYNONYMS), None),
        ("dropSearchIndex", lambda c: c.drop_search_index("vectors"), None),
    ]
    actions = dict.fromkeys(action for action, _, _ in operations)
    with deployment(kind, tmp_path / "data") as server, logged_in(server, "root") as root:
        if kind == "two shards":
            root.admin.command("shardCollection", "x.c", key={"_id": "hashed"})
        root.x.c.insert_one({"_id": 1, "v": [1, 0, 0, 0], "t": "ant"})
        root.x.words.insert_one({"mappingType": "equivalent", "synonyms": ["ant", "emmet"]})
        for action in actions:
            create_user(root, action, {"x.c": action})
        for needed, operation, result in operations:
            for action in actions:
                with logged_in(server, action) as client:
                    if action == needed:
                        assert operation(client.x.c) == result
                    else:
                        assert code_of(operation, client.x.c) == 13
