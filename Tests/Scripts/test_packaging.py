"""What a clone builds and ships, and what that does to the machine."""

import os
import re
import shutil
import subprocess
import tomllib

import pytest
import yaml
from cluster import REPOSITORY, TIMEOUT


def test_a_clone_gets_its_flags_from_the_scripts_and_not_from_its_path(tmp_path):
    def described(folder, flags="1"):
        clone = tmp_path / folder / "coterie"
        clone.mkdir(parents=True)
        shutil.copy(REPOSITORY / "Package.swift", clone)
        environment = os.environ | {"COTERIE_SCRIPT_FLAGS": flags, "COTERIE_ONLY_TARGETS": "coterie"}
        return subprocess.check_output(["swift", "package", "dump-package"], cwd=clone, env=environment, text=True, timeout=600).replace(str(clone), "")

    below = described("checkouts")
    assert "-enable-testing" in below and "-static-stdlib" in below and "ModelTests" not in below
    assert below == described("src")
    assert "unsafeFlags" not in described("plain", flags="")


def test_only_the_clients_dependencies_are_shipped():
    client = REPOSITORY / "clients/python"
    declared = tomllib.loads((client / "pyproject.toml").read_text())["project"]["dependencies"]
    assert re.findall(r"(?m)^[\w-]+", (client / "pinned.txt").read_text()) == re.findall(r"(?m)^[\w-]+", "\n".join(declared))


def test_one_compose_service_builds_the_image_and_no_other_pulls_it():
    first, *others = yaml.safe_load((REPOSITORY / "docker-compose.yml").read_text())["services"].values()
    assert first["build"] == "."
    assert {(other.get("build"), other["image"], other.get("pull_policy")) for other in others} == {(None, first["image"], "never")}


@pytest.mark.parametrize("is_asked", [False, True])
def test_outdated_libraries_are_upgraded_only_on_request(tmp_path, is_asked):
    changes = tmp_path / "changes"
    changes.touch()
    for name, script in {"apt-get": f'case "$*" in *--simulate*) echo "Inst libssl3 [1] (2)" ;; *) echo "$1" >>{changes} ;; esac', "sudo": '"$@"'}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    done = subprocess.run([REPOSITORY / "scripts/lib/check-libraries", *["--upgrade"] * is_asked], env={"PATH": f"{tmp_path}:{os.defpath}"},
                          capture_output=True, text=True, timeout=TIMEOUT, check=True)
    assert changes.read_text().split() == (["update", "install"] if is_asked else [])
    assert "libssl3" in done.stderr
    assert ("--upgrade-libraries" in done.stderr) != is_asked
