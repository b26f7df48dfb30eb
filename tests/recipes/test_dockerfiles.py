"""Follows the Dockerfiles of packaging/README.md without Docker. This machine stands for the base images and their Debian packages."""

import json
import re
import shutil
import sys
from pathlib import Path

from conftest import ROOT, Site
from test_installation import first_block

FOR_GO, FIRST_STAGE_FOR_C, FOR_PYTHON = re.findall(r"```dockerfile\n(.*?)```", (ROOT / "packaging/README.md").read_text(), re.DOTALL)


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


def test_the_image_of_a_python_application_locks(site: Site) -> None:
    site.write("order.py", first_block("docs/python.md", "python"))
    library = Path(site.variables.pop("REDLOCK_LIBRARY"))
    del site.variables["PYTHONPATH"]
    builder = library.parents[1] / "wheel-venv"
    site.run(str(ROOT / "tools/python-venv"), str(builder), "build", "wheel")
    site.run("env", f"PYTHON={builder}/bin/python", str(ROOT / "bindings/python/build-wheel"), str(library), "dist")
    site.run("sh", "-ec", "mkdir wheels; cp dist/*.whl wheels")

    # An empty virtual environment stands for the base image.
    site.run(sys.executable, "-m", "venv", "image")
    site.variables["PATH"] = f"{site.directory}/image/bin:{site.variables['PATH']}"
    [install], [entry_point] = (re.findall(rf"^{word} (.*)", FOR_PYTHON, re.MULTILINE) for word in ("RUN", "ENTRYPOINT"))
    site.run("sh", "-ec", install)
    assert site.run(*json.loads(entry_point)) == "order 42 shipped\n"
