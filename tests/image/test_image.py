"""The built image, with `compose.yaml` and with the setups that applications document."""

from __future__ import annotations

import re
import subprocess

import pytest
from packaging.requirements import Requirement

from image.projects import LOGIN, attempt, evaluate, output
from support.sources import ROOT

pytestmark = pytest.mark.timeout(1800)

# UniFi's container is set up with a shell script of this form.
USER_SCRIPT = """
mongosh <<END
use admin
db.auth("$MONGO_INITDB_ROOT_USERNAME", "$MONGO_INITDB_ROOT_PASSWORD")
db.createUser({user: "app", pwd: "secret", roles: [{db: "app", role: "dbOwner"}]})
END
"""
ASYNCHRONOUS_SCRIPT = """
db.c.insertOne({_id: 3, text: ObjectId("507f1f77bcf86cd799439011").toString()});
(async () => { await db.c.insertOne({_id: 1}); await db.c.insertOne({_id: 2}) })();
"""


def test_the_cluster_of_compose_yaml_survives_a_crash_and_a_restart(project_of):
    with project_of(ROOT / "compose.yaml") as project:
        project.up()
        insert = "db.c.insertMany(Array.from({length: 100}, (_, n) => ({n})))"
        evaluate(project, "router1", f"sh.shardCollection('test.c', {{n: 'hashed'}}); {insert}")
        project.kill(evaluate(project, "a1", "db.hello().primary", "--port=27018").split(":")[0])
        evaluate(project, "router2", insert)
        project.up()
        assert project.stop() == {0}
        project.up()
        assert evaluate(project, "router2", "db.c.countDocuments()") == "200"
        status = output(project.inside("router1", "psdb", "status", "--check"))
        assert re.findall(r"  (router\d):27017 +up", status) == ["router1", "router2"]


def test_the_secured_cluster_uses_its_generated_key(project_of, monkeypatch):
    monkeypatch.setenv("MONGO_INITDB_ROOT_PASSWORD", "top")
    with project_of(ROOT / "compose.yaml", ROOT / "compose.auth.yaml") as project:
        project.up()
        evaluate(project, "router1", "db.c.insertOne({})", *LOGIN, "admin")
        assert project.stop() == {0}
        project.up()
        assert evaluate(project, "router2", "db.c.countDocuments()", *LOGIN, "admin") == "1"
        refused = attempt(project.inside("router2", "mongosh", "admin", "--eval", "db.c.findOne()"))
        assert "requires authentication" in refused.stderr


def test_the_guide_shrinks_the_cluster_and_a_restart_leaves_it_so(project_of):
    guide = (ROOT / "docs/guides/containers.md").read_text()
    (shrink,) = re.findall(r"--eval '([^']*removeShard[^']*)'", guide)
    fill = """
        sh.enableSharding('test', 'b'); sh.shardCollection('test.c', {n: 'hashed'});
        db.c.insertMany([1, 2, 3, 4].map(n => ({n}))); db.d.insertOne({});"""
    show = """print(db.adminCommand('listShards').shards.length,
        db.c.countDocuments(), db.d.countDocuments())"""
    with project_of(ROOT / "compose.yaml") as project:
        project.up()
        evaluate(project, "router1", fill + shrink)
        project.up()
        assert evaluate(project, "router2", show) == "1 4 1"


def test_initialization_scripts_and_the_default_topology(single, tmp_path, image):
    scripts = tmp_path / "scripts"
    scripts.mkdir(mode=0o755)
    (scripts / "1.sh").write_text(USER_SCRIPT)
    (scripts / "2.js").write_text(ASYNCHRONOUS_SCRIPT)
    root = {"MONGO_INITDB_ROOT_USERNAME": "root", "MONGO_INITDB_ROOT_PASSWORD": "top"}
    with single(
        image=image,
        read_only=True,
        command=["mongod", "--logpath", "/dev/null", "--oplogSize", "128", "--quiet"],
        environment={**root, "MONGO_INITDB_DATABASE": "app"},
        volumes=[f"{scripts}:/docker-entrypoint-initdb.d:ro"],
    ) as project:
        project.up()
        assert project.stop() == {0}
        project.up()
        login = ("mongodb://app:secret@localhost/app?authSource=admin",)
        script = """
            db.getMongo().startSession().withTransaction(() => {});
            db.runCommand({compact: "c"});
            print(db.c.countDocuments(), db.c.findOne({_id: 3}).text)"""
        assert evaluate(project, "db", script, *login) == "3 507f1f77bcf86cd799439011"
        owners = output(project.inside("db", "find", "/data/db", "-printf", "%u\\n"))
        assert set(owners.split()) == {"mongodb"}


def test_a_replica_set_with_a_health_check_in_the_shell(single):
    """Overleaf's Compose file."""
    with single(command=["--replSet", "overleaf"]) as project:
        project.up()
        evaluate(project, "db", "rs.initiate({_id: 'overleaf', members: [{_id: 0, host: 'db'}]})")
        for shell in ("mongosh", "mongo"):
            command = project.inside("db", shell, "localhost:27017/test", "--quiet")
            assert re.search(r"> 1$", output(command, input="db.stats().ok\n"), re.MULTILINE)


def test_a_script_that_wraps_the_entry_point_of_mongodbs_image(single):
    wrapper = "exec /usr/local/bin/docker-entrypoint.sh mongod --replSet rs0"
    with single(command=["sh", "-c", wrapper]) as project:
        project.up()
        script = "rs.initiate({_id: 'rs0', members: [{_id: 0, host: 'db'}]}).ok"
        assert output(project.inside("db", "/usr/bin/mongosh", "--quiet", "--eval", script)) == "1"
        assert output(project.inside("db", "/usr/bin/mongos", "--version")).startswith("mongos")
        assert output(project.inside("db", "stat", "-c", "%U", "/data/db/journal")) == "mongodb"


def test_the_contents_of_the_image(single):
    with single() as project:
        project.up()
        lines = re.findall(r"(?m)^\w[^\\]+", (ROOT / "requirements-image.lock").read_text())
        image = {"sys_platform": "linux", "python_full_version": "3.14.0"}
        locked = [
            f"{one.name}{one.specifier}"
            for one in map(Requirement, lines)
            if one.marker is None or one.marker.evaluate(image)
        ]
        installed = output(project.inside("db", "pip", "freeze")).lower().replace("_", "-")
        assert set(locked) <= set(installed.split())
        assert output(project.inside("db", "mongod", "--version")).startswith("db version v8")
        assert output(project.inside("db", "mongos", "--version")).startswith("mongos version")
        assert evaluate(project, "db", "config.get('enableTelemetry')") == "false"
        assert "100.13.0" in output(project.inside("db", "mongorestore", "--version"))
        terms = output(
            project.inside("db", "cat", "/usr/share/doc/mongodb-database-tools/LICENSE.md")
        )
        assert "Apache License" in terms


def test_parquet_is_exported_and_imported(single):
    with single() as project:
        project.up()
        evaluate(project, "db", "db.getSiblingDB('test').a.insertOne({_id: 1, x: 'y'})")
        script = "psdb export -c a -o /tmp/a.parquet && psdb import /tmp/a.parquet --dry-run"
        assert output(project.inside("db", "sh", "-c", script)) == '{"_id":1,"x":"y"}'


def test_the_slim_image_has_neither_node_nor_the_tools(single):
    with single(image="psdb:slim") as project:
        project.up()
        found = output(project.inside("db", "sh", "-c", "which node mongodump mongo || true"))
        assert found == "/usr/local/bin/mongo"
        assert evaluate(project, "db", "db.getName()", "admin") == "admin"


def test_a_volume_of_mongodb_is_refused_untouched(single, tmp_path):
    volume = tmp_path / "volume"
    (volume / "journal").mkdir(parents=True)
    (volume / "WiredTiger").touch()

    def state():
        return {path: path.stat().st_ctime_ns for path in (volume, *volume.rglob("*"))}

    before = state()
    with single(volumes=[f"{volume}:/data/db"]) as project:
        done = subprocess.run(project.one_off("db"), capture_output=True, text=True, timeout=120)
    assert (done.returncode, "mongodump" in done.stderr) == (100, True)
    assert state() == before
