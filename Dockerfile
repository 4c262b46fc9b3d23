# The PSDB image. compose.yaml uses it for every server role.
FROM python:3.13-slim-bookworm AS build
WORKDIR /src
COPY requirements-image.lock ./
RUN pip wheel --no-cache-dir --require-hashes --wheel-dir /wheels -r requirements-image.lock
COPY pyproject.toml README.md LICENSE NOTICE ./
COPY lib lib
COPY psdb_wire psdb_wire
COPY shardsvr shardsvr
COPY configsvr configsvr
COPY router router
COPY psdb psdb
RUN pip wheel --no-cache-dir --no-deps --wheel-dir /wheels .

FROM node:22-bookworm-slim AS shell
RUN npm install --no-audit --no-fund --ignore-scripts --prefix /opt/mongosh mongosh@2.12.0

FROM python:3.13-slim-bookworm
COPY --from=shell /usr/local/bin/node /usr/local/bin/node
COPY --from=shell /opt/mongosh /opt/mongosh
COPY psdb/container/bin/ /usr/local/bin/
COPY psdb/container/health.py /usr/local/bin/psdb-healthcheck
# The base image has no bytecode for the standard library, and the user psdb could not cache any.
RUN --mount=type=bind,from=build,source=/wheels,target=/wheels \
    pip install --no-cache-dir --no-index --find-links /wheels psdb-server \
 && ln -s mongosh /usr/local/bin/mongo && ln -s mongod /usr/local/bin/mongos \
 && ln -s /usr/local/bin/mongod /usr/local/bin/mongos /usr/local/bin/mongosh /usr/bin/ \
 && python -m compileall -q -x "/(test|site-packages)/" /usr/local/lib/python3.13 \
 && printf 'mongosh:\n  forceDisableTelemetry: true\n' > /etc/mongosh.conf \
 && useradd --system --uid 10001 --user-group --home-dir /data --no-create-home psdb \
 && mkdir -p /data/db /data/configdb /docker-entrypoint-initdb.d && chown -R psdb:psdb /data
# The entry point starts as root, makes psdb the owner of the data directory, and switches to psdb.
VOLUME /data/db /data/configdb
EXPOSE 27017 27018 27019
STOPSIGNAL SIGTERM
# /dev/shm is writable even if the root file system is read-only.
ENV PSDB_HEALTHCHECK_FILE=/dev/shm/psdb-healthcheck.json
HEALTHCHECK CMD ["psdb-healthcheck"]
ENTRYPOINT ["python", "-P", "-m", "psdb.container"]
CMD ["psdb", "up", "--bind_ip_all", "--dbpath", "/data/db"]
