"""Follows the Dockerfiles of packaging/README.md without Docker. This machine stands for the base images and their Debian packages."""

from __future__ import annotations

import json
import re
import shutil
from pathlib import Path

from conftest import ROOT, Site
from test_installation import first_block

FOR_GO, FIRST_STAGE_FOR_C = re.findall(r"```dockerfile\n(.*?)```", (ROOT / "packaging/README.md").read_text(), re.DOTALL)


def build_and_run(site: Site, dockerfile: str) -> str:
    """Builds in the site's directory, and returns what the entry point prints with only the last stage's files."""
    image = site.directory / "image/usr/local/bin"
    entry_point: list[str] = []
    for line in filter(None, dockerfile.splitlines()):
        match line.split():
            case ["FROM", *_] | ["WORKDIR", "/source"] | ["COPY", ".", "."] | ["RUN", "apt-get", *_]:
                pass
            case ["RUN", *_]:
                site.run("sh", "-ec", line.removeprefix("RUN "))
            case ["COPY", "--from=build", source, "/usr/local/bin/"]:
                image.mkdir(parents=True)
                shutil.copy(site.directory / Path(source).relative_to("/source"), image)
            case ["ENTRYPOINT", *words]:
                entry_point = json.loads(" ".join(words))
            case _:
                raise AssertionError(f"this test cannot follow {line}")

    assert b"libredlock.so" not in (image / entry_point[0]).read_bytes(), "the image has no shared library"
    return site.run("env", "-i", f"PATH={image}", f"REDLOCK_SERVERS={site.variables['REDLOCK_SERVERS']}", *entry_point)


def test_the_image_of_a_go_application_locks(site: Site) -> None:
    site.write("main.go", first_block("docs/go.md", "go"))
    module = "github.com/libredlock/libredlock/bindings/go"
    site.run("sh", "-ec", f"go mod init shop; go mod edit -replace {module}={ROOT}/bindings/go; go mod tidy; go mod vendor")

    # The build may use only the application's own directory.
    site.variables.update(GOPROXY="off", GOFLAGS="", GOMODCACHE=str(site.directory / "empty"))
    assert build_and_run(site, FOR_GO) == "no other process is here\n"


def test_the_image_of_a_c_application_locks(site: Site) -> None:
    site.write("order.c", first_block("README.md", "c"))
    (site.directory / "libredlock").symlink_to(ROOT)

    # The library is already built, possibly outside the checkout.
    target = Path(site.variables["REDLOCK_LIBRARY"]).parents[1]
    first_stage = FIRST_STAGE_FOR_C.replace("libredlock/target", str(target))
    _, last_stage = FOR_GO.split("\n\n")
    assert build_and_run(site, first_stage + last_stage) == "order 42 shipped\n"
