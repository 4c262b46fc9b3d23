"""Runs the services of a Compose file in network namespaces, without a container engine.

A bridge in a separate namespace replaces the Compose network. Each service gets a namespace, an
address, an entry in the shared hosts file and a private `/data/db` (through a mount namespace), and
runs with the exact command, environment and health check of the file. The test process reaches the
services by address. Requires root and `ip`.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any, Self

import yaml

from psdb.container import health

ROOT = Path(__file__).resolve().parents[3]
ETC_NETNS = Path("/etc/netns")


def why_not() -> str | None:
    """Return the reason that services cannot run on this machine, or None if they can."""
    if not sys.platform.startswith("linux") or os.geteuid() != 0:
        return "network namespaces need Linux and root"
    if shutil.which("ip") is None or shutil.which("unshare") is None:
        return "network namespaces need the programs ip (iproute2) and unshare (util-linux)"
    probe = f"psdb-probe-{os.getpid()}"
    made = subprocess.run(["ip", "netns", "add", probe], capture_output=True)
    if made.returncode:
        return f"no network namespace can be made here: {made.stderr.decode().strip()}"
    subprocess.run(["ip", "netns", "del", probe], check=True)
    return None


def ip(*arguments: str, inside: str | None = None) -> None:
    """Run `ip`, in a namespace when one is given."""
    where = ["-n", inside] if inside else []
    subprocess.run(["ip", *where, *arguments], check=True, capture_output=True)


def read_compose(*files: Path) -> dict[str, dict[str, Any]]:
    """Return the services of one compose file or of several laid over each other.

    As in Compose, a later file adds to a service's volumes and dependencies.
    """
    services: dict[str, dict[str, Any]] = {}
    for file in files:
        for name, spec in yaml.safe_load(file.read_text())["services"].items():
            earlier = services.get(name, {})
            merged = services[name] = earlier | spec
            if "volumes" in earlier and "volumes" in spec:
                merged["volumes"] = earlier["volumes"] + spec["volumes"]
            if "depends_on" in earlier and "depends_on" in spec:
                merged["depends_on"] = earlier["depends_on"] | spec["depends_on"]
    return services


def interpolate(text: str, variables: dict[str, str]) -> str:
    """Replace `${NAME:-default}` and `${NAME:?message}` as Compose does."""

    def value(match: re.Match[str]) -> str:
        name, kind, rest = match.groups()
        assert variables.get(name) or kind == "-", f"{name}: {rest}"
        return variables.get(name) or rest

    return re.sub(r"\$\{(\w+):([-?])([^}]*)}", value, text)


class Service:
    """One service in its namespace."""

    def __init__(self, network: Network, name: str, spec: dict[str, Any], number: int) -> None:
        self.network = network
        self.name = name
        self.spec = spec
        self.address = f"{network.prefix}.{number + 10}"
        self.namespace = f"{network.name}-{name}"
        self.log = network.directory / f"{name}.log"
        self.data = network.directory / name
        self.process: subprocess.Popen[bytes] | None = None
        self._plug = f"p{network.number:02x}x{number}"

    def connect(self) -> None:
        """Create the namespace and connect it to the bridge."""
        self.data.mkdir(parents=True, exist_ok=True)
        ip("netns", "add", self.namespace)
        ip("link", "set", "lo", "up", inside=self.namespace)
        ip(
            "link",
            "add",
            self._plug,
            "netns",
            self.network.hub,
            "type",
            "veth",
            "peer",
            "name",
            "eth0",
            "netns",
            self.namespace,
        )
        ip("link", "set", self._plug, "master", "bridge", "up", inside=self.network.hub)
        ip("addr", "add", f"{self.address}/24", "dev", "eth0", inside=self.namespace)
        ip("link", "set", "eth0", "up", inside=self.namespace)

    def inside(self, command: list[str]) -> list[str]:
        """Return the command line that runs a command as in the service's container."""
        script = 'mount --bind "$0" /data/db && hostname "$1" && shift && exec "$@"'
        for target, source in self.shared_volumes().items():
            script = shlex.join(["mount", "--mkdir", "--bind", str(source), target]) + f"; {script}"
        return [
            "ip",
            "netns",
            "exec",
            self.namespace,
            "unshare",
            "--mount",
            "--uts",
            "sh",
            "-c",
            script,
            str(self.data),
            self.hostname,
            *command,
        ]

    def shared_volumes(self) -> dict[str, Path]:
        """Return the directories of the named volumes other than the data's, by mount point."""
        found = {}
        for volume in self.spec.get("volumes", ()):
            name, target = volume.split(":")[:2]
            if not name.startswith("/") and not target.startswith("/data/"):
                found[target] = self.network.directory / "volumes" / name
                found[target].mkdir(parents=True, exist_ok=True)
        return found

    @property
    def variables(self) -> dict[str, str]:
        declared = self.spec.get("environment", {})
        if isinstance(declared, list):
            declared = dict(item.split("=", 1) for item in declared)
        return {name: interpolate(str(text), self.network.shell) for name, text in declared.items()}

    @property
    def hostname(self) -> str:
        return self.spec.get("hostname", self.name)

    @property
    def command(self) -> list[str]:
        return self.spec["command"]

    @property
    def health_check(self) -> list[str]:
        kind, program, *arguments = self.spec["healthcheck"]["test"]
        assert kind == "CMD"
        return [health.__file__ if program == "psdb-healthcheck" else program, *arguments]

    @property
    def _environment(self) -> dict[str, str]:
        path = f"{Path(sys.executable).parent}:/usr/sbin:/usr/bin:/sbin:/bin"
        return {"PATH": path, "HOME": "/data", **self.variables}

    def start(self) -> None:
        """Run the service's command."""
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.inside(self.command),
                stdout=log,
                stderr=log,
                env=self._environment,
                start_new_session=True,
            )

    def healthy(self) -> bool:
        """Run the health check once."""
        run = subprocess.run(
            self.inside(self.health_check), env=self._environment, capture_output=True, timeout=30
        )
        return run.returncode == 0

    def wait_answers(self) -> None:
        """Wait until it listens."""
        while '"Waiting for connections"' not in self.text():
            assert self.process is not None
            assert self.process.poll() is None, f"{self.name} ended: {self.text()[-2000:]}"
            time.sleep(0.1)

    def wait_healthy(self, seconds: float = 60) -> None:
        """Repeat the health check until it passes."""
        deadline = time.monotonic() + seconds
        while not self.healthy():
            assert self.process is not None
            assert self.process.poll() is None, f"{self.name} ended: {self.text()[-2000:]}"
            assert time.monotonic() < deadline, f"{self.name} is not healthy: {self.text()[-2000:]}"
            time.sleep(0.2)

    def run(self, seconds: float = 180) -> str:
        """Run a one-off service to completion and return its output."""
        self.start()
        assert self.process is not None
        code = self.process.wait(seconds)
        assert code == 0, f"{self.name} ended with {code}: {self.text()[-3000:]}"
        return self.text()

    def text(self) -> str:
        """Return the service's output so far."""
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def kill(self) -> None:
        """Kill the service, as a power failure would."""
        self._signal(signal.SIGKILL)

    def stop(self, seconds: float = 30) -> int:
        """Stop the service as `docker compose stop` would, and return the exit code."""
        return self._signal(signal.SIGTERM, seconds)

    def _signal(self, number: signal.Signals, seconds: float = 10) -> int:
        process, self.process = self.process, None
        if process is None:
            return 0
        if process.poll() is None:
            os.killpg(process.pid, number)
            try:
                process.wait(seconds)
            except subprocess.TimeoutExpired:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait(10)
        return int(process.returncode)

    def cut_off(self) -> None:
        """Pull the cable."""
        ip("link", "set", self._plug, "down", inside=self.network.hub)

    def plug_in(self) -> None:
        """Put the cable back."""
        ip("link", "set", self._plug, "up", inside=self.network.hub)

    def remove(self) -> None:
        """Stop the service and remove its namespace."""
        self.kill()
        subprocess.run(["ip", "netns", "del", self.namespace], capture_output=True)
        shutil.rmtree(ETC_NETNS / self.namespace, ignore_errors=True)


class Network:
    """The Compose network and its services, as a context manager that cleans up on exit."""

    service_class = Service

    def __init__(self, directory: Path, services: dict[str, dict[str, Any]]) -> None:
        self.directory = directory
        self.shell: dict[str, str] = {}  # the environment of `docker compose`
        self.number = os.getpid() % 250
        self.prefix = f"10.213.{self.number}"
        self.name = f"psdb{os.getpid()}"
        self.hub = f"{self.name}-hub"
        self.services: dict[str, Service] = {}
        for name, spec in services.items():
            self.declare(name, spec)

    def declare(self, name: str, spec: dict[str, Any]) -> Service:
        """Add a service (as a second compose file does)."""
        service = self.service_class(self, name, spec, len(self.services))
        self.services[name] = service
        return service

    def __enter__(self) -> Self:
        # The empty mount point stays: the network of another test process may be using it.
        Path("/data/db").mkdir(parents=True, exist_ok=True)
        ip("netns", "add", self.hub)
        ip("link", "add", "bridge", "type", "bridge", inside=self.hub)
        ip("link", "set", "bridge", "up", inside=self.hub)
        outlet = f"psdb{self.number:02x}"
        ip("link", "add", outlet, "type", "veth", "peer", "name", "outlet", "netns", self.hub)
        ip("link", "set", "outlet", "master", "bridge", "up", inside=self.hub)
        ip("addr", "add", f"{self.prefix}.1/24", "dev", outlet)
        ip("link", "set", outlet, "up")
        for service in self.services.values():
            service.connect()
        self.write_hosts()
        return self

    def write_hosts(self) -> None:
        """Give every namespace a hosts file with all services' names."""
        lines = ["127.0.0.1 localhost"]
        lines += [
            f"{service.address} {service.name} {service.hostname}"
            for service in self.services.values()
        ]
        for service in self.services.values():
            directory = ETC_NETNS / service.namespace
            directory.mkdir(parents=True, exist_ok=True)
            (directory / "hosts").write_text("\n".join(lines) + "\n")

    def __exit__(self, *_: object) -> None:
        for service in self.services.values():
            service.remove()
        # The kernel would remove the link only some time after its namespace.
        subprocess.run(["ip", "link", "del", f"psdb{self.number:02x}"], capture_output=True)
        subprocess.run(["ip", "netns", "del", self.hub], capture_output=True)

    def __getitem__(self, name: str) -> Service:
        return self.services[name]

    def one_offs(self) -> list[Service]:
        """Return the one-off services, which are never restarted."""
        return [
            service
            for service in self.services.values()
            if str(service.spec.get("restart")) == "no"
        ]

    def daemons(self) -> list[Service]:
        """Services that stay."""
        return [
            service
            for service in self.services.values()
            if str(service.spec.get("restart")) != "no"
        ]
