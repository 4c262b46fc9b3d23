# The PSDB image. compose.yaml uses it for every server role.
#
# It builds without BuildKit. That builder runs every stage that precedes the target, so `slim`
# comes before the stages that need Node or conda-forge.
ARG PYTHON_IMAGE=python:3.14-slim-bookworm
ARG NODE_IMAGE=node:26-bookworm-slim

FROM ${PYTHON_IMAGE} AS build
WORKDIR /src
COPY requirements-image.lock ./
RUN pip install --no-cache-dir --no-warn-script-location --ignore-installed --root /libraries \
      --require-hashes -r requirements-image.lock
COPY pyproject.toml README.md LICENSE NOTICE ./
COPY lib lib
COPY psdb_wire psdb_wire
COPY shardsvr shardsvr
COPY configsvr configsvr
COPY router router
COPY psdb psdb
RUN pip install --no-cache-dir --no-warn-script-location --no-deps --root /psdb . \
 && mkdir -p /psdb/usr/local/bin && cp psdb/container/bin/* /psdb/usr/local/bin/ \
 && cp psdb/container/health.py /psdb/usr/local/bin/psdb-healthcheck

FROM ${PYTHON_IMAGE} AS base
# The base image has no bytecode for the standard library, and the servers could not cache any.
# Both users can write to a new volume: psdb as its owner, and mongodb through its group.
RUN python -m compileall -q -x "/(tests?|site-packages)/" \
      "$(python -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')" \
 && ln -s mongosh /usr/local/bin/mongo && ln -s mongod /usr/local/bin/mongos \
 && ln -s /usr/local/bin/mongod /usr/local/bin/mongos /usr/local/bin/mongosh /usr/bin/ \
 && groupadd --non-unique --gid 999 mongodb && groupadd --non-unique --gid 999 psdb \
 && useradd --system --non-unique --uid 999 --gid 999 --home-dir /data --no-create-home mongodb \
 && useradd --uid 10001 --gid 999 --home-dir /data --no-create-home psdb \
 && install -d -o psdb -g mongodb -m 775 /data /data/db /data/configdb /var/log/mongodb \
 && mkdir /docker-entrypoint-initdb.d
COPY --from=build /libraries/ /
VOLUME /data/db /data/configdb
EXPOSE 27017 27018 27019
STOPSIGNAL SIGTERM
# /dev/shm is writable even if the root file system is read-only.
ENV PSDB_HEALTHCHECK_FILE=/dev/shm/psdb-healthcheck.json
HEALTHCHECK --interval=5s --retries=18 --start-period=30m CMD ["psdb-healthcheck"]
# The entry point starts as root, takes over the data directory, and switches to one of the users.
ENTRYPOINT ["python", "-P", "-m", "psdb.container"]
CMD ["psdb", "up", "--bind_ip_all", "--dbpath", "/data/db"]

FROM base AS slim
COPY --from=build /psdb/ /

FROM ${NODE_IMAGE} AS shell
RUN npm install --no-audit --no-fund --ignore-scripts --prefix /opt/mongosh mongosh@2.14.4

FROM base AS full
COPY --from=shell /usr/local/bin/node /usr/local/bin/node
COPY --from=shell /opt/mongosh /opt/mongosh
COPY psdb/container/database_tools.py /usr/local/src/
ARG CONDA_CHANNEL=https://conda.anaconda.org/conda-forge
# Node needs libatomic.
RUN apt-get update && apt-get install --yes --no-install-recommends libatomic1 \
 && rm -rf /var/lib/apt/lists/* \
 && python /usr/local/src/database_tools.py "$CONDA_CHANNEL" /usr \
 && printf 'mongosh:\n  forceDisableTelemetry: true\n' > /etc/mongosh.conf
COPY requirements-parquet.lock /usr/local/src/
RUN pip install --no-cache-dir --require-hashes -r /usr/local/src/requirements-parquet.lock
COPY --from=build /psdb/ /
