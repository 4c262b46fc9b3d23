r"""Sums `shop.orders` by customer with Apache Spark, and writes the result to `shop.totals`.

spark-submit --packages org.mongodb.spark:mongo-spark-connector_2.13:10.5.0 \
        examples/spark.py mongodb://127.0.0.1:27017
"""

import sys

from pyspark.sql import SparkSession, functions

PARTITIONER = "com.mongodb.spark.sql.connector.read.partitioner.ShardedPartitioner"

spark = SparkSession.builder.appName("totals").getOrCreate()
shop = {"connection.uri": sys.argv[1], "database": "shop"}

# Each chunk of a ranged shard key becomes one partition, which a task reads from one shard.
orders = spark.read.format("mongodb").load(collection="orders", partitioner=PARTITIONER, **shop)
print("Partitions:", orders.rdd.getNumPartitions())

# The connector sends the filter and the choice of fields to the shards.
totals = (
    orders.where(orders.status == "paid")
    .groupBy(orders.customer.alias("_id"))
    .agg(functions.sum("amount").alias("total"))
)
totals.write.format("mongodb").mode("overwrite").save(collection="totals", **shop)
spark.stop()
