"""Builds the `Dockerfile` on a machine without a container engine or an image registry.

Buildah runs the build in a chroot. The base images are replaced by Debian from `debootstrap`, with
Python from conda-forge or with this machine's Node.
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from pathlib import Path

from support.sources import ROOT

PROGRAMS = ("buildah", "debootstrap", "micromamba", "node", "npm")
CACHE = ROOT / ".cache" / "image"
_CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"


def _buildah(*arguments):
    command = ["buildah", "--root", CACHE / "storage", "--runroot", CACHE / "run", *arguments]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def build(target):
    """Build a target of the image, and return its root directory and its configuration."""
    text = (ROOT / "Dockerfile").read_text()
    present = _buildah("images", "--format", "{{.Name}}:{{.Tag}}").split()
    for name in re.findall(r"^ARG \w+_IMAGE=(\S+)", text, re.MULTILINE):
        if f"docker.io/library/{name}" not in present:
            _make_base(name)
    flags, tag = (
        ("--isolation=chroot", "--format=docker", "--pull-never", "--layers"),
        f"psdb:{target}",
    )
    _buildah("bud", *flags, f"--target={target}", f"--tag={tag}", ROOT)
    if target in _buildah("containers", "--format", "{{.ContainerName}}").split():
        _buildah("rm", target)
    root = _buildah("mount", _buildah("from", "--pull-never", f"--name={target}", tag))
    return Path(root), json.loads(_buildah("inspect", "--type=image", tag))["Docker"]["config"]


def _make_base(name):
    debian = CACHE / "debian"
    if not debian.exists():
        partial = debian.with_suffix(".partial")
        shutil.rmtree(partial, ignore_errors=True)
        bootstrap = ["debootstrap", "--variant=minbase", "--include=ca-certificates,netbase"]
        subprocess.run([*bootstrap, "bookworm", partial], check=True)
        partial.rename(debian)
    container = _buildah("from", "scratch")
    root = Path(_buildah("mount", container))
    subprocess.run(["cp", "--archive", f"{debian}/.", root], check=True)
    shutil.copy(_CERTIFICATES, f"{root}{_CERTIFICATES}")  # for a package mirror's own authority
    program, version = re.match(r"(\w+):([\d.]+)", name).groups()
    (_add_python if program == "python" else _add_node)(root / "usr/local", version)
    variables = {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
    variables |= dict.fromkeys(("PIP_CERT", "SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS"), _CERTIFICATES)
    _buildah("config", *(f"--env={key}={value}" for key, value in variables.items()), container)
    _buildah("commit", "--rm", "--quiet", container, f"docker.io/library/{name}")


def _add_python(prefix, version):
    shutil.rmtree(prefix)
    create = ["micromamba", "create", "--yes", "--quiet", "--always-copy", "--no-pyc"]
    create += ["--channel=conda-forge", f"--prefix={prefix}", "--relocate-prefix=/usr/local"]
    subprocess.run([*create, f"python={version}", "pip"], check=True)
    (prefix / "bin/pip").write_text('#!/bin/sh\nexec python -m pip "$@"\n')


def _add_node(prefix, _version):
    install = ["apt-get", "install", "--yes", "--no-install-recommends", "libatomic1"]
    subprocess.run(["chroot", prefix.parents[1], *install], check=True)
    shutil.copy(shutil.which("node"), prefix / "bin/node")
    shutil.copytree(Path(shutil.which("npm")).resolve().parents[1], prefix / "lib/npm")
    (prefix / "bin/npm").symlink_to("../lib/npm/bin/npm-cli.js")
