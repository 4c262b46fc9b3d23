"""The tests of `make test-image`, which builds the image first."""

from __future__ import annotations

import os
import shutil
import subprocess

import pytest
import yaml

from e2e.cluster.namespaces import why_not
from image import stand_in
from image.projects import DockerProject, NamespaceProject, has_docker
from support.sources import ROOT

TARGETS = {"psdb:slim": "slim", "psdb:latest": "full"}


@pytest.fixture(scope="session")
def project_of(tmp_path_factory):
    """A function that returns the project of Compose files, as a context manager."""
    if has_docker():
        for tag, target in TARGETS.items():
            subprocess.run(
                ["docker", "build", f"--target={target}", f"--tag={tag}", ROOT], check=True
            )
        return DockerProject
    missing = [program for program in stand_in.PROGRAMS if shutil.which(program) is None]
    if problem := why_not() or ", ".join(missing):
        pytest.fail(f"there is no Docker engine, and its substitute is unavailable: {problem}")
    images = {tag: stand_in.build(target) for tag, target in TARGETS.items()}
    return lambda *files: NamespaceProject(files, tmp_path_factory.mktemp("project"), images)


@pytest.fixture(params=TARGETS)
def image(request):
    return request.param


@pytest.fixture
def single(project_of, tmp_path):
    """A function that returns a project with the one service `db`."""

    def make(**service):
        file = tmp_path / "compose.yaml"
        file.write_text(yaml.safe_dump({"services": {"db": {"image": "psdb:latest", **service}}}))
        return project_of(file)

    return make


@pytest.fixture
def mount(tmp_path):
    """A function that creates a directory with some files, and returns its entry of `volumes`."""

    def make(target, files=None, owner=0, mode=0o755):
        directory = tmp_path / target.rpartition("/")[2]
        directory.mkdir()
        for name, text in (files or {}).items():
            (directory / name).write_text(text)
            (directory / name).chmod(mode)
        sudo = ["sudo"] if os.geteuid() else []
        subprocess.run([*sudo, "chown", "-R", f"{owner}:{owner}", directory], check=True)
        return f"{directory}:{target}"

    return make
