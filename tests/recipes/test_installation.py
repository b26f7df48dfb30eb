"""Runs the manual's installation steps in an application. For npm, an empty package stands for libredlock, so that nothing is built."""

import json
import re

import pytest

from conftest import ROOT, Site


def first_block(page: str, language: str) -> str:
    return str(re.findall(rf"```{language}\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)[0])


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
    commands = first_block("docs/nodejs.md", "sh")
    site.run("sh", "-ec", commands.replace("git+file:///path/to/libredlock", git_package(site, "libredlock")) + "npm ci")
    assert (site.directory / "node_modules/libredlock/package.json").exists()


@pytest.mark.parametrize("allow_git", ["none", "root"])
def test_npm_installs_from_git_whatever_it_allowed_before(site: Site, allow_git: str) -> None:
    install_and_deploy(site, allow_git)


def test_npm_still_installs_the_git_dependencies_of_other_packages(site: Site) -> None:
    install_and_deploy(site, "all", payments=git_package(site, "payments", protocol=git_package(site, "protocol")))
    assert not (site.directory / ".npmrc").exists()


def test_the_vendored_gem_locks_without_rust(site: Site) -> None:
    dist = site.directory / "checkout/target/dist"
    site.run(str(ROOT / "bindings/ruby/build-gem"), site.variables.pop("REDLOCK_LIBRARY"), str(dist))
    [gem] = dist.glob("*-linux*.gem")
    del site.variables["RUBYLIB"]
    for program in "cargo", "rustc":
        site.write(f"bin/{program}", "#!/bin/sh\nexit 127\n")
        (site.directory / "bin" / program).chmod(0o755)
    site.variables.update(PATH=f"{site.directory}/bin:{site.variables['PATH']}", BUNDLE_USER_HOME=str(site.directory / "bundler"))
    section = (ROOT / "packaging/README.md").read_text().split("## Ruby\n")[1]
    steps = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)[0]
    steps = steps.replace("/path/to/libredlock", "checkout").replace("redlock-ffi-VERSION-PLATFORM", gem.stem)

    site.run("sh", "-ec", steps)
    # An upgrade repeats the steps.
    site.write("vendor/redlock-ffi/outdated", "")
    site.run("sh", "-ec", steps + "rm -r checkout")
    assert not (site.directory / "vendor/redlock-ffi/outdated").exists()

    # Without a source, Bundler cannot look any name up.
    [line] = re.findall(r'`(gem "redlock-ffi".*?)`', section)
    site.write("Gemfile", line)
    site.write("Gemfile.lock", "PLATFORMS\n  arm64-darwin\n  ruby\n")
    site.run("bundle", "install")
    printed = site.run("bundle", "exec", "ruby", "-e", first_block("docs/ruby.md", "ruby") + "puts File.read('/proc/self/maps')")
    assert printed.startswith("no other process is here\n")
    assert "/vendor/redlock-ffi/lib/redlock/native/" in printed


@pytest.mark.parametrize("page", ["docs/go.md", "bindings/go/README.md"])
@pytest.mark.parametrize("exemption", ["GOPRIVATE", "GONOSUMDB"])
def test_the_exports_for_go_keep_the_users_settings(site: Site, page: str, exemption: str) -> None:
    site.write("go.env", f"GOPROXY=file:///first|file:///second\n{exemption}=shop/*\n")
    site.variables.update(GOENV=str(site.directory / "go.env"), GOPROXY="", GOPRIVATE="", GONOSUMDB="")
    exports = first_block(page, "sh").partition("go get")[0]
    assert site.run("sh", "-ec", exports + "go env GOPROXY GONOSUMDB").split() == [
        "file:///path/to/libredlock/target/dist/go,file:///first|file:///second",
        "github.com/libredlock/libredlock,shop/*",
    ]
