# A sharded cluster: 3 config servers, 2 shards of 3 members, 2 routers.
#
#   docker compose up -d --wait
#   mongosh mongodb://127.0.0.1:27017,127.0.0.1:27027
#
# The `init` service initiates the replica sets and adds the shards. It is idempotent. router2 depends
# on its successful completion, so that `--wait` does not treat its exit as a failure.
# compose.third-shard.yaml adds a third shard to a running cluster.
# PSDB_ROUTER1_PORT and PSDB_ROUTER2_PORT change the published ports.
#
# Each member has an explicit cache size, because the default is half of the machine's memory.

x-psdb: &psdb
  image: psdb:latest
  pull_policy: never  # the image is not published
  restart: unless-stopped
  stop_grace_period: 30s
  logging: {driver: json-file, options: {max-size: 10m, max-file: "3"}}
  # Each path that the image declares and no service mounts would get an anonymous volume.
  tmpfs: [/data/configdb]

x-health: &health
  interval: 5s
  timeout: 5s
  retries: 24

x-config: &config
  <<: *psdb
  command: ["psdb", "configsvr", "--replSet", "config", "--bind_ip_all", "--dbpath", "/data/db",
            "--cacheSizeMB", "64"]
  healthcheck:
    <<: *health
    test: ["CMD", "psdb-healthcheck", "127.0.0.1:27019"]

x-shard: &shard
  <<: *psdb
  healthcheck:
    <<: *health
    test: ["CMD", "psdb-healthcheck", "127.0.0.1:27018"]

x-shard-a: &shard-a
  <<: *shard
  command: ["psdb", "shardsvr", "--replSet", "a", "--bind_ip_all", "--dbpath", "/data/db",
            "--cacheSizeMB", "256"]

x-shard-b: &shard-b
  <<: *shard
  command: ["psdb", "shardsvr", "--replSet", "b", "--bind_ip_all", "--dbpath", "/data/db",
            "--cacheSizeMB", "256"]

x-router: &router
  <<: *psdb
  tmpfs: [/data/configdb, /data/db]
  command: ["psdb", "router", "--bind_ip_all",
            "--configdb", "config/config1:27019,config2:27019,config3:27019"]
  healthcheck:
    <<: *health
    interval: 15s  # this check takes ten times the CPU time of the other
    test: ["CMD", "psdb", "ping", "--ready", "127.0.0.1:27017"]

services:
  # Only one service builds the image: parallel builds of one tag can fail with "already exists".
  config1: {<<: *config, hostname: config1, volumes: ["config1:/data/db"], build: .}
  config2: {<<: *config, hostname: config2, volumes: ["config2:/data/db"]}
  config3: {<<: *config, hostname: config3, volumes: ["config3:/data/db"]}

  a1: {<<: *shard-a, hostname: a1, volumes: ["a1:/data/db"]}
  a2: {<<: *shard-a, hostname: a2, volumes: ["a2:/data/db"]}
  a3: {<<: *shard-a, hostname: a3, volumes: ["a3:/data/db"]}

  b1: {<<: *shard-b, hostname: b1, volumes: ["b1:/data/db"]}
  b2: {<<: *shard-b, hostname: b2, volumes: ["b2:/data/db"]}
  b3: {<<: *shard-b, hostname: b3, volumes: ["b3:/data/db"]}

  router1: {<<: *router, hostname: router1, ports: ["127.0.0.1:${PSDB_ROUTER1_PORT:-27017}:27017"]}
  router2:
    <<: *router
    hostname: router2
    ports: ["127.0.0.1:${PSDB_ROUTER2_PORT:-27027}:27017"]
    depends_on: {init: {condition: service_completed_successfully}}

  init:
    <<: *psdb
    restart: "no"
    tmpfs: [/data/configdb, /data/db]
    healthcheck: {disable: true}
    command: ["psdb", "initiate",
              "--configdb", "config/config1:27019,config2:27019,config3:27019",
              "--shard", "a/a1:27018,a2:27018,a3:27018",
              "--shard", "b/b1:27018,b2:27018,b3:27018",
              "--router", "router1:27017"]
    depends_on: [config1, config2, config3, a1, a2, a3, b1, b2, b3, router1]

volumes:
  config1:
  config2:
  config3:
  a1:
  a2:
  a3:
  b1:
  b2:
  b3:
