# Requires a login on every server of compose.yaml, whose cluster may be new or may already have data:
#
#   export MONGO_INITDB_ROOT_PASSWORD=...    # or put it in .env
#   docker compose -f compose.yaml -f compose.auth.yaml up -d --wait
#   mongosh mongodb://root@127.0.0.1:27017,127.0.0.1:27027
#
# The `key` service generates the servers' key on first use, and `init` creates the administrator,
# whose name is MONGO_INITDB_ROOT_USERNAME or else root. A user that exists keeps its password.
# --markSecured makes a member refuse to start if this file is forgotten later.
# compose.third-shard.auth.yaml does the same for compose.third-shard.yaml.

x-server: &server
  volumes: ["key:/run/psdb:ro"]
  depends_on: {key: {condition: service_completed_successfully}}

x-config: &config
  <<: *server
  command: ["psdb", "configsvr", "--replSet", "config", "--bind_ip_all", "--dbpath", "/data/db",
            "--cacheSizeMB", "64", "--auth", "--keyFile", "/run/psdb/cluster.key",
            "--setParameter", "enableLocalhostAuthBypass=false", "--markSecured"]

x-shard-a: &shard-a
  <<: *server
  command: ["psdb", "shardsvr", "--replSet", "a", "--bind_ip_all", "--dbpath", "/data/db",
            "--cacheSizeMB", "256", "--auth", "--keyFile", "/run/psdb/cluster.key",
            "--setParameter", "enableLocalhostAuthBypass=false", "--markSecured"]

x-shard-b: &shard-b
  <<: *server
  command: ["psdb", "shardsvr", "--replSet", "b", "--bind_ip_all", "--dbpath", "/data/db",
            "--cacheSizeMB", "256", "--auth", "--keyFile", "/run/psdb/cluster.key",
            "--setParameter", "enableLocalhostAuthBypass=false", "--markSecured"]

x-router: &router
  <<: *server
  command: ["psdb", "router", "--bind_ip_all",
            "--configdb", "config/config1:27019,config2:27019,config3:27019",
            "--auth", "--keyFile", "/run/psdb/cluster.key",
            "--setParameter", "enableLocalhostAuthBypass=false"]

services:
  key:
    image: psdb:latest
    pull_policy: never
    restart: "no"
    logging: {driver: json-file, options: {max-size: 10m, max-file: "3"}}
    tmpfs: [/data/configdb, /data/db]
    volumes: ["key:/run/psdb"]
    healthcheck: {disable: true}
    # UID 999 is the image's user mongodb. The rename keeps a crash from leaving a partial key.
    command:
      - sh
      - -ec
      - |
        cd /run/psdb
        test -s cluster.key && exit
        umask 077
        head -c 48 /dev/urandom | base64 > new.key
        chown 999:999 new.key
        sync new.key
        mv new.key cluster.key

  config1: *config
  config2: *config
  config3: *config
  a1: *shard-a
  a2: *shard-a
  a3: *shard-a
  b1: *shard-b
  b2: *shard-b
  b3: *shard-b
  router1: *router
  router2: *router

  init:
    volumes: ["key:/run/psdb:ro"]
    environment:
      MONGO_INITDB_ROOT_USERNAME: ${MONGO_INITDB_ROOT_USERNAME:-root}
      MONGO_INITDB_ROOT_PASSWORD: ${MONGO_INITDB_ROOT_PASSWORD:?set it to the password of the administrator}
    command: ["psdb", "initiate",
              "--configdb", "config/config1:27019,config2:27019,config3:27019",
              "--shard", "a/a1:27018,a2:27018,a3:27018",
              "--shard", "b/b1:27018,b2:27018,b3:27018",
              "--router", "router1:27017", "--keyFile", "/run/psdb/cluster.key"]

volumes:
  key:
