"""Runs a Compose file with the built image: in Docker, or else in namespaces and a chroot."""

from __future__ import annotations

import os
import shlex
import subprocess
from contextlib import ExitStack

from e2e.cluster.namespaces import ETC_NETNS, Network, Service, read_compose


def has_docker():
    return subprocess.run("docker info", shell=True, capture_output=True).returncode == 0


class DockerProject(ExitStack):
    def __init__(self, file):
        super().__init__()
        name = f"psdb-test-{os.getpid()}"
        self._compose = ["docker", "compose", "--project-name", name, "--file", file]
        self.callback(subprocess.run, [*self._compose, "down", "--volumes"])

    def up(self):
        """Start the services that are not running, and wait until all are healthy."""
        subprocess.run([*self._compose, "up", "--detach", "--wait"], check=True)

    def stop(self):
        subprocess.run([*self._compose, "stop"], check=True)

    def kill(self, name):
        subprocess.run([*self._compose, "kill", name], check=True)

    def inside(self, name, *command):
        """Return the command line that runs a program in a service's container."""
        return [*self._compose, "exec", "-T", name, *command]

    def one_off(self, name):
        """Return the command line that runs a service in the foreground."""
        return [*self._compose, "run", "--rm", "-T", name]


class _Container(Service):
    """A service whose root directory is the image's, mounted read-only."""

    def inside(self, command):
        root = self.network.root
        mounts = {"/dev/shm": self.data / "shm", "/tmp": self.data / "tmp"}
        mounts |= {path: self.data / path.lstrip("/") for path in self.network.image["Volumes"]}
        for volume in self.spec.get("volumes", ()):
            source, target = volume.split(":")[:2]
            if source.startswith("/"):
                mounts[target] = source
        steps = [["mount", "--bind", root, root], ["mount", "-o", "remount,bind,ro", root]]
        steps += [["mount", "--rbind", path, f"{root}{path}"] for path in ("/dev", "/proc", "/sys")]
        steps.append(["mount", "--bind", ETC_NETNS / self.namespace / "hosts", root / "etc/hosts"])
        for target, source in mounts.items():
            if not os.path.exists(source):
                os.makedirs(source)
                os.chmod(source, 0o755 if target.startswith("/data") else 0o1777)
            steps.append(["mount", "--bind", source, f"{root}{target}"])
        steps.append(["exec", "chroot", root, *command])
        script = " && ".join(shlex.join(map(str, step)) for step in steps)
        variables = [*self.network.image["Env"], "HOME=/root"]
        variables += [f"{key}={value}" for key, value in self.spec.get("environment", {}).items()]
        isolated = ["ip", "netns", "exec", self.namespace, "unshare", "--mount"]
        return [*isolated, "env", "-i", *variables, "sh", "-c", script]

    @property
    def command(self):
        return [
            *self.network.image["Entrypoint"],
            *self.spec.get("command", self.network.image["Cmd"]),
        ]

    @property
    def health_check(self):
        return self.spec.get("healthcheck", {}).get(
            "test", self.network.image["Healthcheck"]["Test"]
        )[1:]


class _ImageNetwork(Network):
    service_class = _Container

    def __init__(self, directory, services, root, image):
        self.root, self.image = root, image
        super().__init__(directory, services)


class NamespaceProject(ExitStack):
    """Has the methods of `DockerProject`. It ignores `ports` and `depends_on`."""

    def __init__(self, file, directory, root, image):
        super().__init__()
        (root / "etc/hosts").touch()
        self.network = self.enter_context(_ImageNetwork(directory, read_compose(file), root, image))

    def up(self):
        for service in self.network.daemons():
            if service.process is None:
                service.start()
        for service in self.network.one_offs():
            service.run()
        for service in self.network.daemons():
            service.wait_healthy(180)

    def stop(self):
        assert {service.stop() for service in self.network.daemons()} == {0}

    def kill(self, name):
        self.network[name].kill()

    def inside(self, name, *command):
        return self.network[name].inside(command)

    def one_off(self, name):
        return self.inside(name, *self.network[name].command)
