# Requires a login on the third shard, as compose.auth.yaml does on the other servers:
#
#   docker compose -f compose.yaml -f compose.auth.yaml \
#     -f compose.third-shard.yaml -f compose.third-shard.auth.yaml up -d --wait

x-shard-c: &shard-c
  volumes: ["key:/run/psdb:ro"]
  depends_on: {key: {condition: service_completed_successfully}}
  command: ["psdb", "shardsvr", "--replSet", "c", "--bind_ip_all", "--dbpath", "/data/db",
            "--cacheSizeMB", "256", "--auth", "--keyFile", "/run/psdb/cluster.key",
            "--setParameter", "enableLocalhostAuthBypass=false", "--markSecured"]

services:
  c1: *shard-c
  c2: *shard-c
  c3: *shard-c

  init-c:
    volumes: ["key:/run/psdb:ro"]
    command: ["psdb", "initiate",
              "--shard", "c/c1:27018,c2:27018,c3:27018",
              "--router", "router1:27017", "--keyFile", "/run/psdb/cluster.key"]
