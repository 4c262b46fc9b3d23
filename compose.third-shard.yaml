# Adds a third shard to the cluster of compose.yaml, which may already be running:
#
#   docker compose -f compose.yaml -f compose.third-shard.yaml up -d --wait

x-shard-c: &shard-c
  image: psdb:latest
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 30s
  logging: &logging {driver: json-file, options: {max-size: 10m, max-file: "3"}}
  tmpfs: [/data/configdb]
  command: ["psdb", "shardsvr", "--replSet", "c", "--bind_ip_all", "--dbpath", "/data/db",
            "--cacheSizeMB", "256"]
  healthcheck:
    test: ["CMD", "psdb-healthcheck", "127.0.0.1:27018"]
    interval: 5s
    timeout: 5s
    retries: 24

services:
  c1: {<<: *shard-c, hostname: c1, volumes: ["c1:/data/db"]}
  c2: {<<: *shard-c, hostname: c2, volumes: ["c2:/data/db"]}
  c3: {<<: *shard-c, hostname: c3, volumes: ["c3:/data/db"]}

  init-c:
    image: psdb:latest
    pull_policy: never
    restart: "no"
    logging: *logging
    tmpfs: [/data/configdb, /data/db]
    healthcheck: {disable: true}
    command: ["psdb", "initiate",
              "--shard", "c/c1:27018,c2:27018,c3:27018",
              "--router", "router1:27017"]
    depends_on: [c1, c2, c3, router1]

  router2:
    depends_on: {init-c: {condition: service_completed_successfully}}

volumes:
  c1:
  c2:
  c3:
