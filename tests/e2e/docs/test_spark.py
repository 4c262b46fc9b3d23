"""The Spark example, in local mode on two shards, one of which has orphans."""

import os
import subprocess
import sys

import pytest
from pymongo import MongoClient

from psdb.testing import ShardedCluster
from support.downloads import java_packages, python_packages, require
from support.sources import ROOT


@pytest.mark.external
@pytest.mark.timeout(900)
def test_spark_reads_each_chunk_as_a_partition(tmp_path):
    require("java")
    jars = java_packages("org.mongodb.spark", "mongo-spark-connector_2.13", "10.5.0").glob("*.jar")
    home = python_packages("pyspark==4.3.0") / "pyspark"
    with ShardedCluster(shards=2) as server, MongoClient(server.uri) as client:
        command, shop = client.admin.command, client.shop
        command("balancerStop")
        command("shardCollection", "shop.orders", key={"_id": 1})
        shop.orders.insert_many(
            {"_id": n, "customer": n % 3, "amount": n, "status": ("paid", "open")[n % 2]}
            for n in range(600)
        )
        primary = client.config.databases.find_one("shop")["primary"]
        other = client.config.shards.find_one({"_id": {"$ne": primary}})["_id"]
        command("moveRange", "shop.orders", min={"_id": 200}, max={"_id": 400}, toShard=other)
        options = ["--master", "local[2]", "--conf", "spark.ui.enabled=false"]
        options += ["--jars", ",".join(map(str, jars))]
        environment = {
            "SPARK_HOME": str(home),
            "SPARK_LOCAL_IP": "127.0.0.1",
            "PYSPARK_PYTHON": sys.executable,
        }
        output = subprocess.check_output(
            [home / "bin/spark-submit", *options, ROOT / "examples/spark.py", server.uri],
            cwd=tmp_path,
            env=os.environ | environment,
            text=True,
        )
        assert "Partitions: 3" in output
        assert [row["total"] for row in shop.totals.find().sort("_id")] == [29700, 30100, 29900]
