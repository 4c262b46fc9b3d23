"""The tests of `make test-image`, which builds the image first."""

from __future__ import annotations

import shutil
import subprocess

import pytest

from e2e.cluster.namespaces import why_not
from image import stand_in
from image.projects import DockerProject, NamespaceProject, has_docker
from support.sources import ROOT


@pytest.fixture(scope="session")
def project_of(tmp_path_factory):
    """A function that returns the project of a Compose file, as a context manager."""
    if has_docker():
        subprocess.run(["docker", "compose", "build"], cwd=ROOT, check=True)
        return DockerProject
    missing = [program for program in stand_in.PROGRAMS if shutil.which(program) is None]
    if problem := why_not() or ", ".join(missing):
        pytest.fail(f"there is no Docker engine, and its substitute is unavailable: {problem}")
    root, image = stand_in.build()
    return lambda file: NamespaceProject(file, tmp_path_factory.mktemp("project"), root, image)
