"""The setups and wait conditions of Testcontainers' MongoDB modules, with both targets."""

import pytest

from image.projects import LOGIN, ROOT_USER, SCRIPTS, attempt, evaluate, output, wait_for_log
from support.waiting import wait_until

pytestmark = pytest.mark.timeout(1800)

LISTENING = "Waiting for connections"
UNTIL_PRIMARY = "while (!db.runCommand({isMaster: 1}).ismaster) sleep(100);"


def until_it_succeeds(project, script, *flags):
    command = project.inside("db", "mongosh", *flags, "--quiet", "--eval", script)
    wait_until(lambda: attempt(command).returncode == 0, script, seconds=180, interval=1)


def check_writable(project, *flags):
    script = UNTIL_PRIMARY + "db.c.insertOne({}); db.c.countDocuments()"
    assert evaluate(project, "db", script, *flags) == "1"


def test_python_and_dotnet_with_a_root_user(single, image):
    with single(image=image, environment=ROOT_USER) as project:
        project.up()
        wait_for_log(project, LISTENING, 2)
        check_writable(project, *LOGIN)
        assert [project.log("db").count(text) for text in (LISTENING, "PSDB is ready")] == [2, 1]


def test_dotnet_without_a_user_passes_empty_credentials(single, image):
    with single(image=image, environment=dict.fromkeys(ROOT_USER, "")) as project:
        project.up()
        check_writable(project, "--username", "", "--password", "")
        assert project.log("db").count(LISTENING) == 1


def test_dotnet_creates_the_key_in_a_script(single, image, mount):
    files = {
        "key.sh": "#!/bin/bash\numask 077; openssl rand -base64 -out /tmp/key 32\n",
        "set.txt": "quit(1 - rs.initiate({_id: 'r', members: [{_id: 0, host: '127.0.0.1'}]}).ok)",
    }
    command = ["--replSet", "r", "--keyFile", "/tmp/key", "--bind_ip_all"]
    with single(
        image=image, command=command, environment=ROOT_USER, volumes=[mount(SCRIPTS, files)]
    ) as project:
        project.start()
        wait_for_log(project, LISTENING, 2)
        evaluate(project, "db", f"load('{SCRIPTS}/set.txt')", *LOGIN)
        check_writable(project, *LOGIN)
        assert project.log("db").count(LISTENING) == 2


def test_go_gives_the_key_to_the_user_that_it_finds(single, image, mount):
    wrapper = """#!/bin/bash -e
        (umask 277; openssl rand -base64 -out /tmp/key 756)
        chown "$(awk -F: '$1 $5 ~ /mongo/ {print $1 ":" $5}' /etc/passwd)" /tmp/key
        exec /usr/local/bin/docker-entrypoint.* "$@"
    """
    with single(
        image=image,
        entrypoint=["/setup/start"],
        command=["--replSet", "r", "--keyFile", "/tmp/key"],
        environment=ROOT_USER,
        volumes=[mount("/setup", {"start": wrapper})],
    ) as project:
        project.start()
        wait_for_log(project, LISTENING)
        address = output(project.inside("db", "hostname", "-i")).split()[0]
        config = {"_id": "r", "members": [{"_id": 0, "host": f"{address}:27017"}]}
        until_it_succeeds(project, f"rs.initiate({config})", *LOGIN)
        check_writable(project, *LOGIN)


def test_node_puts_the_key_into_the_volume_and_initiates_in_a_health_check(single, image, mount):
    with single(
        image=image,
        command=["--replSet", "r", "--keyFile", "/data/db/key"],
        environment=ROOT_USER,
        volumes=[mount("/data/db", {"key": "0123456789"}, mode=0o400)],
    ) as project:
        project.start()
        until_it_succeeds(project, "try { rs.status() } catch { rs.initiate() }", *LOGIN)
        check_writable(project, "admin", *LOGIN)


def test_rust_waits_for_the_reply_and_a_log_line(single, image):
    with single(image=image, command=["--replSet", "r"]) as project:
        project.start()
        wait_for_log(project, LISTENING)
        reply = evaluate(project, "db", "'rs.initiate()'")
        assert "Using a default configuration for the set" in reply
        wait_for_log(project, "Rebuilding PrimaryOnlyService due to stepUp")
        assert evaluate(project, "db", "db.hello().isWritablePrimary") == "true"


def test_java_names_a_database(single, image):
    with single(image=image, command=["--replSet", "docker-rs"]) as project:
        project.start()
        wait_for_log(project, LISTENING)
        evaluate(project, "db", "rs.initiate();", "mongo")
        check_writable(project, "mongo")


def test_java_builds_a_cluster_in_one_container(single, image, mount):
    script = f"""
        member() {{
          mkdir /tmp/$1
          mongod --$1 --replSet $1 --port $2 --dbpath /tmp/$1 --bind_ip_all --fork --logpath /tmp/$2
          mongosh --port $2 --eval 'rs.initiate(); {UNTIL_PRIMARY}'
        }}
        member configsvr 27019
        member shardsvr 27018
        mongos --configdb configsvr/localhost:27019 --bind_ip_all --fork --logpath /tmp/27017
        mongosh --eval "sh.addShard('shardsvr/$(hostname):27018')"
        echo mongos ready
        exec sleep infinity
    """
    volumes = [mount("/setup", {"start": script})]
    with single(
        image=image, entrypoint=["sh"], command=["/setup/start"], volumes=volumes
    ) as project:
        project.start()
        wait_for_log(project, "mongos ready")
        check_writable(project)
