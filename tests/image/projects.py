"""Runs a Compose file with the built image: in Docker, or else in namespaces and a chroot."""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
from contextlib import ExitStack

import psutil

from e2e.cluster.namespaces import ETC_NETNS, Network, Service, read_compose
from support.waiting import wait_until

SCRIPTS = "/docker-entrypoint-initdb.d"
ROOT_USER = {"MONGO_INITDB_ROOT_USERNAME": "root", "MONGO_INITDB_ROOT_PASSWORD": "top"}
LOGIN = ("--username", "root", "--password", "top")


def attempt(command, **options):
    return subprocess.run(command, capture_output=True, text=True, timeout=300, **options)


def output(command, **options):
    done = attempt(command, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.strip()


def evaluate(project, name, script, *flags):
    return output(project.inside(name, "mongosh", "--quiet", *flags, "--eval", script))


def wait_for_log(project, text, count=1):
    wait_until(lambda: project.log("db").count(text) >= count, text, seconds=180, interval=0.2)


def has_docker():
    return subprocess.run("docker info", shell=True, capture_output=True).returncode == 0


class DockerProject(ExitStack):
    def __init__(self, *files):
        super().__init__()
        name = f"psdb-test-{os.getpid()}"
        self._compose = ["docker", "compose", "--project-name", name]
        self._compose += [f"--file={file}" for file in files]
        self.callback(subprocess.run, [*self._compose, "down", "--volumes"])

    def up(self):
        """Start the services that are not running, and wait until all are healthy."""
        subprocess.run([*self._compose, "up", "--detach", "--wait"], check=True)

    def start(self):
        subprocess.run([*self._compose, "up", "--detach"], check=True)

    def stop(self):
        """Stop the services, and return their exit codes."""
        subprocess.run([*self._compose, "stop"], check=True)
        codes = output([*self._compose, "ps", "--all", "--format", "{{.ExitCode}}"])
        return set(map(int, codes.split()))

    def log(self, name):
        return output([*self._compose, "logs", name])

    def kill(self, name):
        subprocess.run([*self._compose, "kill", name], check=True)

    def inside(self, name, *command):
        """Return the command line that runs a program in a service's container."""
        return [*self._compose, "exec", "-T", name, *command]

    def one_off(self, name):
        """Return the command line that runs a service in the foreground."""
        return [*self._compose, "run", "--rm", "-T", name]


class _Container(Service):
    """A service with its own process ids and host name, on an overlay of the image."""

    @property
    def _image(self):
        return self.network.images[self.spec["image"]][1]

    def _mounts(self, lower):
        mounts = {path: self.data / path.lstrip("/") for path in self._image["Volumes"]}
        for path, volume in mounts.items():
            if not volume.exists():  # a new volume copies the owner and the mode
                volume.parent.mkdir(exist_ok=True)
                subprocess.run(["cp", "--archive", f"{lower}{path}", volume], check=True)
        pairs = (volume.split(":")[:2] for volume in self.spec.get("volumes", ()))
        mounts |= self.shared_volumes()
        return mounts | {target: source for source, target in pairs if source.startswith("/")}

    def launcher(self):
        """Return the command line that creates the container."""
        lower = self.network.images[self.spec["image"]][0]
        root, upper, work = (self.data / name for name in ("root", "upper", "work"))
        layers = f"lowerdir={lower},upperdir={upper},workdir={work}"
        steps = [["hostname", self.hostname], ["mkdir", "-p", root, upper, work]]
        steps.append(["mount", "-t", "overlay", "-o", layers, "overlay", root])
        steps.append(["cp", ETC_NETNS / self.namespace / "hosts", root / "etc/hosts"])
        steps += [["mount", "--rbind", path, f"{root}{path}"] for path in ("/dev", "/sys")]
        steps.append(["mount", "-t", "proc", "proc", root / "proc"])
        for target, source in self._mounts(lower).items():
            steps.append(["mount", "--mkdir", "--bind", source, f"{root}{target}"])
        for target in ("/dev/shm", *self.spec.get("tmpfs", ())):
            steps.append(["mount", "-t", "tmpfs", "tmpfs", f"{root}{target}"])
        if self.spec.get("read_only"):
            steps.append(["mount", "-o", "remount,bind,ro", root])
        steps.append(["exec", "chroot", root, *self._confined(self.command)])
        script = " && ".join(shlex.join(map(str, step)) for step in steps)
        isolated = ["unshare", "--mount", "--uts", "--pid", "--kill-child"]
        return ["ip", "netns", "exec", self.namespace, *isolated, "sh", "-c", script]

    def _confined(self, command):
        """Apply `user`, `environment`, and `cap_add` after a `cap_drop` of all."""
        user, _, group = self.spec.get("user", "root").partition(":")
        flags = [f"--reuid={user}", f"--regid={group or user}", "--clear-groups"]
        if "cap_drop" in self.spec:
            added = "".join(f",+{name.lower()}" for name in self.spec["cap_add"])
            flags += [f"--bounding-set=-all{added}", "--inh-caps=-all"]
        variables = [*self._image["Env"], "HOME=/root"]
        variables += [f"{key}={value}" for key, value in self.variables.items()]
        return ["/usr/bin/setpriv", *flags, "/usr/bin/env", "-i", *variables, *command]

    def start(self):
        """Start the container. As under an engine, its output is a pipe that belongs to root."""
        self.process = subprocess.Popen(
            self.launcher(),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        with self.log.open("ab") as log, self.process.stdout as pipe:
            copier = subprocess.Popen(["cat"], stdin=pipe, stdout=log)
        self.network.copiers.append(copier)

    def _first_process(self):
        def find():
            assert self.process.poll() is None, f"{self.name} ended: {self.text()[-2000:]}"
            children = psutil.Process(self.process.pid).children()
            return next(
                (c for c in children if os.path.exists(f"/proc/{c.pid}/root{SCRIPTS}")), None
            )

        return wait_until(find, "the container's first process")

    def inside(self, command):
        spaces = ["--mount", "--uts", "--net", "--pid", "--root", "--wd"]
        return [
            "nsenter",
            f"--target={self._first_process().pid}",
            *spaces,
            *self._confined(command),
        ]

    def stop(self, seconds=30):
        self._first_process().send_signal(signal.SIGTERM)
        self.process.wait(seconds)
        return super().stop()

    @property
    def command(self):
        entrypoint = self.spec.get("entrypoint", self._image["Entrypoint"])
        return [*entrypoint, *self.spec.get("command", self._image["Cmd"])]

    @property
    def health_check(self):
        return self.spec.get("healthcheck", {}).get("test", self._image["Healthcheck"]["Test"])[1:]


class _ImageNetwork(Network):
    service_class = _Container

    def __init__(self, directory, services, images):
        self.images, self.copiers = images, []
        super().__init__(directory, services)

    def __exit__(self, *failure):
        super().__exit__(*failure)
        for copier in self.copiers:
            copier.wait()
        for service in self.services.values():  # pytest shows this if the test has failed
            print(service.name, service.text()[-1500:])


class NamespaceProject(ExitStack):
    """Has the methods of `DockerProject`. It ignores `ports`, and most of `depends_on`."""

    def __init__(self, files, directory, images):
        super().__init__()
        self.network = self.enter_context(_ImageNetwork(directory, read_compose(*files), images))
        self.network.shell = dict(os.environ)

    def up(self):
        one_offs = self.network.one_offs()
        for service in one_offs:
            if "depends_on" not in service.spec:
                service.run()
        self.start()
        for service in one_offs:
            if "depends_on" in service.spec:
                service.run()
        for service in self.network.daemons():
            service.wait_healthy(180)

    def start(self):
        for service in self.network.daemons():
            if service.process is None:
                service.start()

    def stop(self):
        return {service.stop() for service in self.network.daemons()}

    def log(self, name):
        return self.network[name].text()

    def kill(self, name):
        self.network[name].kill()

    def inside(self, name, *command):
        return self.network[name].inside(command)

    def one_off(self, name):
        return self.network[name].launcher()
