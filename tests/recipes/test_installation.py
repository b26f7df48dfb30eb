"""Runs the manual's commands for npm in an application. An empty package stands for libredlock, so that nothing is built."""

from __future__ import annotations

import json
import re

import pytest

from conftest import ROOT, Site


def git_package(site: Site, name: str, **dependencies: str) -> str:
    """Creates a repository with a package. Returns its URL."""
    site.write(f"{name}/package.json", json.dumps({"name": name, "version": "1.0.0", "dependencies": dependencies}))
    commit = "git -c user.name=test -c user.email=test@example.com commit --quiet --no-gpg-sign --message first"
    site.run("sh", "-ec", f"cd {name}; git init --quiet; git add .; {commit}")
    return f"git+file://{site.directory / name}"


def install_and_deploy(site: Site, allow_git: str, **dependencies: str) -> None:
    """`allow_git` is the setting that npm has outside the application."""
    site.write("package.json", json.dumps({"dependencies": dependencies}))
    site.write("user.npmrc", f"allow-git={allow_git}\naudit=false\nfund=false\nupdate-notifier=false\ncache={site.directory}/cache\n")
    site.variables["npm_config_userconfig"] = str(site.directory / "user.npmrc")
    commands = re.findall(r"```sh\n(.*?)```", (ROOT / "docs" / "nodejs.md").read_text(), re.DOTALL)[0]
    site.run("sh", "-ec", commands.replace("git+file:///path/to/libredlock", git_package(site, "libredlock")) + "npm ci")
    assert (site.directory / "node_modules/libredlock/package.json").exists()


@pytest.mark.parametrize("allow_git", ["none", "root"])
def test_npm_installs_from_git_whatever_it_allowed_before(site: Site, allow_git: str) -> None:
    install_and_deploy(site, allow_git)


def test_npm_still_installs_the_git_dependencies_of_other_packages(site: Site) -> None:
    install_and_deploy(site, "all", payments=git_package(site, "payments", protocol=git_package(site, "protocol")))
    assert not (site.directory / ".npmrc").exists()
