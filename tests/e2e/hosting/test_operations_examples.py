"""The files in `examples/operations`."""

import re
import shlex
import subprocess
import sys
import urllib.request

import pytest
import yaml

from psdb.cli.program import parse
from support import downloads
from support.replication_kit import free_ports
from support.servers import Server
from support.sources import ROOT
from support.waiting import wait_until

EXAMPLES = ROOT / "examples/operations"


def check(*command):
    done = subprocess.run(command, capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, ""), done.stdout


@pytest.mark.external
def test_systemd_accepts_the_unit(tmp_path):
    text = (EXAMPLES / "psdb.service").read_text()
    (tmp_path / "psdb.service").write_text(text.replace("/opt/psdb", sys.prefix))
    check(downloads.require("systemd-analyze"), "verify", tmp_path / "psdb.service")


@pytest.mark.external
def test_prometheus_accepts_the_rules():
    unpack = ["sh", "-c", "apt-get download prometheus && dpkg-deb --extract *.deb ."]
    debian = downloads.installed("prometheus-debian", lambda _: unpack)
    check(debian / "usr/bin/promtool", "check", "rules", EXAMPLES / "alerts.yaml")


@pytest.mark.long
def test_the_unit_serves_each_metric_of_the_rules(tmp_path):
    (port,) = free_ports(1)
    line = re.search(r"ExecStart=\S+ (.*)", (EXAMPLES / "psdb.service").read_text())[1]
    values = {"/var/lib/psdb": tmp_path / "data", "9216": port, "${BACKUP_TO}": tmp_path / "backup"}
    arguments = [str(values.get(word, word)) for word in shlex.split(line)]
    names = set(re.findall(r"mongodb_\w+", (EXAMPLES / "alerts.yaml").read_text()))

    def missing():
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as reply:
            return names - set(re.findall(r"^\w+", reply.read().decode(), re.MULTILINE))

    with Server(arguments, tmp_path / "data"):  # `test_metrics` provokes a finding
        wait_until(lambda: missing() <= {"mongodb_ss_health_findings"}, interval=0.2)


def test_the_compose_service_has_valid_flags():
    service = yaml.safe_load((EXAMPLES / "compose.backup.yaml").read_text())["services"]["backup"]
    assert parse(service["command"][1:]).continuous
    assert (
        service["depends_on"].keys()
        <= yaml.safe_load((ROOT / "compose.yaml").read_text())["services"].keys()
    )
