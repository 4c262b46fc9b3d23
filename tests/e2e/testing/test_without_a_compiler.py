"""PSDB works without PyMongo's C codec, which pip omits on Alpine."""

import os
from functools import reduce

import pytest
from pymongo import MongoClient

from support.servers import Server

pytestmark = pytest.mark.long


def test_a_server_without_the_c_codec(tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(
        "import sys; sys.modules['bson._cbson'] = None; open(__file__ + '.ran', 'w').close()"
    )
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    deep = reduce(lambda inner, _: {"a": inner}, range(170), {})
    with Server.up(tmp_path / "data") as server, MongoClient(server.uri) as client:
        client.d.c.insert_one(deep)
        assert client.d.c.find_one() == deep
    assert (tmp_path / "sitecustomize.py.ran").exists()
