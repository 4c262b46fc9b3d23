# A continuous backup of the cluster in compose.yaml:
#
#   export BACKUP_TO=s3://backups/shop AWS_ACCESS_KEY_ID=... AWS_SECRET_ACCESS_KEY=...
#   docker compose -f compose.yaml -f examples/operations/compose.backup.yaml up -d --wait
#
# With compose.auth.yaml, create a user with the role backup, mount its password as a secret, and add
# "--username", "backup", "--passwordFile", "/run/secrets/backup" to the command.

services:
  backup:
    image: psdb:latest
    pull_policy: never
    restart: unless-stopped
    tmpfs: [/data/configdb, /data/db]
    healthcheck: {disable: true}
    command: ["psdb", "backup", "${BACKUP_TO:?set it to s3://BUCKET/PREFIX}", "--continuous",
              "--uri", "mongodb://router1:27017,router2:27017/"]
    environment: [AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_ENDPOINT, AWS_REGION]
    depends_on: {router1: {condition: service_healthy}, router2: {condition: service_healthy}}
