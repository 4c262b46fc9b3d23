"""The image's users, volumes, signals and names."""

import re
import subprocess
from functools import partial

import pytest
import yaml

from image.projects import LOGIN, ROOT_USER, SCRIPTS, attempt, evaluate, output, wait_for_log
from support.sources import ROOT
from support.waiting import wait_until

pytestmark = pytest.mark.timeout(1800)


@pytest.fixture
def slim(single):
    """Both targets have the same entry point, and this one's shell starts faster."""
    return partial(single, image="psdb:slim")


def owners(project, path="/data/db"):
    return set(output(project.inside("db", "find", path, "-type", "f", "-printf", "%U ")).split())


@pytest.mark.parametrize(
    ("user", "uid"),
    [("999:999", "999"), ("mongodb", "999"), ("psdb", "10001"), ("10001:10001", "10001")],
)
def test_either_user_starts_on_a_new_volume(slim, user, uid):
    with slim(user=user, command=["--logpath", "/var/log/mongodb/mongod.log"]) as project:
        project.up()
        assert owners(project) == owners(project, "/var/log/mongodb") == {uid}


def test_a_member_of_the_kubernetes_manifest(slim):
    objects = yaml.safe_load_all((ROOT / "examples/kubernetes/psdb.yaml").read_text())
    pod = next(one for one in objects if one["kind"] == "StatefulSet")["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    with slim(
        user="{runAsUser}:{runAsGroup}".format(**pod["securityContext"]),
        entrypoint=container["command"],
        command=[],
        healthcheck={"test": ["CMD", *container["livenessProbe"]["exec"]["command"]]},
    ) as project:
        project.up()
        assert owners(project) == {"10001"}


@pytest.mark.parametrize(("owner", "uid"), [(10001, 10001), (999, 999), (0, 999)])
def test_the_files_in_the_volume_select_the_user(slim, mount, owner, uid):
    volumes = [mount("/data/db", {"notes": ""}, owner), mount("/keys", {"k": "secret"}, uid, 0o400)]
    with slim(volumes=volumes, command=["--keyFile=/keys/k"]) as project:
        project.up()
        assert owners(project) == {str(uid)}


@pytest.mark.parametrize("more", [["CHOWN"], []])
def test_few_capabilities_suffice(slim, mount, more):
    with slim(
        cap_drop=["ALL"],
        cap_add=["SETUID", "SETGID", *more],
        command=["mongod"],
        environment=ROOT_USER,
        volumes=[mount("/data/db", owner=1234)],
    ) as project:
        for count in "12":
            project.up()
            assert (
                evaluate(project, "db", "db.c.insertOne({}); db.c.countDocuments()", *LOGIN)
                == count
            )
            assert project.stop() == {0}


@pytest.mark.parametrize("user", ["root", "mongodb"])
def test_the_log_goes_to_stdout_without_the_health_checks(slim, user):
    with slim(user=user, command=["--logpath", "/dev/stdout"]) as project:
        project.up()
        output(project.inside("db", "psdb", "ping", "--ready", "127.0.0.1"))
        assert project.stop() == {0}
        wait_for_log(project, "Shutting down")
        assert "Connection " not in project.log("db")


def test_a_stop_interrupts_a_script_and_the_partial_data_is_refused(slim, mount):
    script = {"1.sh": "echo halfway > /dev/stdout; sleep 1000"}
    with slim(volumes=[mount(SCRIPTS, script), mount("/data/db")]) as project:
        project.start()
        wait_for_log(project, "halfway")
        assert project.stop() == {143}
        done = attempt(project.one_off("db"))
        assert (done.returncode, "remove the volume" in done.stderr) == (100, True)


def test_orphans_are_reaped(slim):
    with slim() as project:
        project.up()
        orphan = output(project.inside("db", "sh", "-c", "sleep 0.2 & echo $!"))
        wait_until(
            lambda: attempt(project.inside("db", "test", "-e", f"/proc/{orphan}")).returncode
        )


def test_the_output_of_a_tool_belongs_to_the_owner_of_its_directory(slim, mount):
    volumes = [mount("/data/db"), mount("/out", owner=1234)]
    with slim(volumes=volumes) as project:
        project.up()
        evaluate(project, "db", "db.c.insertOne({})")
        output(project.inside("db", "docker-entrypoint.sh", "psdb", "backup", "/out/online"))
        project.stop()
    for line in (
        "backup /out/new/offline --dbpath /data/db",
        "export -c c --dbpath /data/db -o /out/c.json",
        "restore /out/online --dbpath /out/restored",
    ):
        with slim(volumes=volumes, command=["psdb", *line.split()]) as project:
            output(project.one_off("db"))
    with slim(volumes=volumes) as project:
        project.up()
        assert (owners(project, "/out"), owners(project)) == ({"1234"}, {"999"})


@pytest.mark.parametrize("config", ["", "{_id: 'r', members: [{_id: 0, host: 'one:27017'}]}"])
def test_only_a_default_name_follows_a_recreated_container(slim, mount, config):
    member = partial(slim, command=["--replSet", "r"], volumes=[mount("/data/db")])
    show = "while (!db.hello().isWritablePrimary) sleep(50); db.c.insertOne({}); db.hello().primary"
    steps = {"one": f"rs.initiate({config})", "two": "rs.reconfig(rs.conf())", "three": ""}
    for name, step in steps.items():
        with member(hostname=name) as project:
            project.up()
            script = (
                f"{step}; {show}" if name == "one" else f"{show}; {step * (not config)}; {show}"
            )
            assert evaluate(project, "db", script) == f"{'one' if config else name}:27017"


def test_a_default_set_accepts_a_second_container(project_of, tmp_path):
    member = {"image": "psdb:slim", "command": ["--replSet", "r"]}
    file = tmp_path / "compose.yaml"
    file.write_text(
        yaml.safe_dump({"services": {n: {**member, "hostname": n} for n in ("db", "db2")}})
    )
    with project_of(file) as project:
        project.up()
        script = "rs.initiate(); while (!db.hello().isWritablePrimary) sleep(50); rs.add('db2')"
        evaluate(project, "db", script)
        write = "db.c.insertOne({}, {writeConcern: {w: 2}}).acknowledged"
        assert evaluate(project, "db2", write, "mongodb://db/?replicaSet=r") == "true"


def test_the_printed_steps_turn_a_default_volume_into_a_replica_set(single, mount):
    files = {"1.sh": "echo '{\"_id\": 7}' | mongoimport -d shop -c c"}
    volumes = [mount("/data/db"), mount(SCRIPTS, files)]
    with single(volumes=volumes) as project:
        project.up()
        dump = subprocess.check_output(project.inside("db", "mongodump", "--archive"))
    with single(volumes=volumes, command=["--replSet", "r"]) as project:
        (restore,) = re.findall(
            r"mongorestore .*(?= < dump)", attempt(project.one_off("db")).stderr
        )
    with single(command=["--replSet", "r"]) as project:
        project.up()
        evaluate(project, "db", "rs.initiate()")
        subprocess.run(project.inside("db", "sh", "-c", restore), input=dump, check=True)
        assert evaluate(project, "db", "db.c.findOne()._id", "shop") == "7"
