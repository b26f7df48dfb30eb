"""Runs the manual's leaders in Django, Gunicorn, Rails and Puma. tests/leaders runs them without a framework."""

import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from conftest import PATIENCE_S, ROOT, Site

PYTHON_JOB = """
import os, time

def run_due_jobs():
    print("begins")
    while not os.path.exists("finish"):
        time.sleep(0.05)
    print("ends")
"""
RAILS_SHOP = """
require "rails"
require "action_controller/railtie"
class Shop < Rails::Application
  config.eager_load = false
  config.secret_key_base = "secret"
end

def outlast(term)
  puts "job begins"
  term.wait
  sleep 2
  puts "job ends"
end
"""
RUBY_CLIENT = """
require "redlock/ffi"
$stdout.sync = true
LOCKS = Redlock::FFI::Client.new
"""


def quotation(page: str, pattern: str) -> str:
    found = re.search(pattern, (ROOT / "docs" / page).read_text(), re.DOTALL)
    assert found, f"{page} lacks {pattern}"
    return found[1]


PYTHON_LEADER = quotation("leader-election.md", r"```python\n(.*?)```")
RUBY_LEADER = "client = LOCKS\n" + quotation("leader-election.md", r"## Ruby\n.*?```ruby\n(.*?)```")


@pytest.fixture
def restart_database(site: Site) -> Iterator[Callable[[], None]]:
    """Starts PostgreSQL on a Unix socket, which the applications find through their variables."""
    program = shutil.which("pg_ctl") or max(Path("/usr/lib/postgresql").glob("*/bin/pg_ctl"), default=None)
    assert program, "PostgreSQL is missing: run `tools/setup recipes`"
    # PostgreSQL refuses to run as root, and other users cannot enter pytest's directories.
    user = "nobody" if os.getuid() == 0 else None
    with tempfile.TemporaryDirectory() as home:

        def control(*arguments: str) -> None:
            subprocess.run([program, "--silent", "--pgdata=data", "--log=log", *arguments], cwd=home, user=user, check=True)

        if user:
            shutil.chown(home, user)
        control("init", "-o", "--username=app --auth=trust --no-sync --no-locale --encoding=UTF8")
        control("start", "-o", f"-F -h '' -k {home}")
        site.variables.update(PGHOST=home, PGUSER="app")
        yield lambda: control("restart")
        control("stop")


def check_jobs_resume(site: Site, restart_database: Callable[[], None]) -> None:
    """Each job prints when the database has started, so a new line shows a job after the restart."""
    site.wait_for(lambda: len(set(site.lines())) == 1)
    restart_database()
    site.wait_for(lambda: len(set(site.lines())) == 2)


@pytest.mark.parametrize("max_age", [0, None])
def test_a_leader_in_django_survives_a_restart_of_the_database(site: Site, restart_database: Callable[[], None], max_age: int | None) -> None:
    application = f"""
import django.conf, django.db
database = dict(ENGINE="django.db.backends.postgresql", NAME="postgres", CONN_MAX_AGE={max_age})
django.conf.settings.configure(DATABASES=dict(default=database))

def run_due_jobs():
    {quotation("leader-election.md", r"Django [|] Call `(.*?)`")}
    with django.db.connection.cursor() as cursor:
        cursor.execute("SELECT pg_postmaster_start_time()")
        print(cursor.fetchone())

{PYTHON_LEADER}
threading.Event().wait()
"""
    site.start(sys.executable, "-c", application)
    check_jobs_resume(site, restart_database)


def test_a_leader_in_rails_survives_a_restart_of_the_database(site: Site, restart_database: Callable[[], None]) -> None:
    job = quotation("leader-election.md", r"Rails [|] Write `(.*?)`")
    application = f"""
require "rails"
require "active_record/railtie"
class Shop < Rails::Application
  config.eager_load = config.cache_classes = true
  config.secret_key_base = "secret"
end
Shop.initialize!
def run_due_jobs = puts(ActiveRecord::Base.connection.select_value("SELECT pg_postmaster_start_time()::text"))
{RUBY_LEADER.replace("run_due_jobs", job)}
sleep
"""
    site.write("shop.rb", RUBY_CLIENT + application)
    site.variables.update(RAILS_ENV="production", DATABASE_URL="postgresql:///postgres")
    site.start("ruby", "shop.rb")
    check_jobs_resume(site, restart_database)


def check_job_finishes(site: Site, server: subprocess.Popen[bytes], stop_worker: Callable[[], None]) -> None:
    """Stops the worker during a job, which then goes on for five seconds."""
    site.wait_for(lambda: "begins" in site.lines())
    stop_worker()
    time.sleep(5)
    assert site.lines().count("begins") == 1 and site.server.exists("scheduler")
    site.write("finish", "")
    if stop_worker != server.terminate:
        site.wait_for(lambda: site.lines().count("begins") > 1)
        server.terminate()
    server.wait(60)
    assert site.lines().count("ends") == site.lines().count("begins")
    assert not site.server.exists("scheduler")


def write_shop(site: Site, program: str, workers: int, preloads: bool) -> None:
    """Writes a Rails application that has its leader where the guide puts it."""
    settings = f"bind 'unix://socket'\nworkers {workers}\npreload_app! {str(preloads).lower()}\n"
    rackup = "require_relative 'config/application'\nrun Shop.initialize!\n"
    recipe = RUBY_LEADER.replace("run_due_jobs", "outlast(term)")
    row = f"`{program}` with workers" if workers else "Puma without workers"
    advice = re.findall(r"`(.*?)`", quotation("leader-election.md", rf"{row} [|](.*?)[|]"))
    if not workers:
        place, _, variable, call, hook = advice
        recipe = re.sub(r"\bleader\b", variable, recipe)
        settings += f"{hook} {{ {call} }}\n"
    else:
        place = advice[1 if program == "puma" and not preloads else 0]
    if place == "config.ru":
        rackup += recipe
    else:
        settings += f"{place} do\n{recipe}end\n"
    site.write("config.ru", rackup)
    site.write("config/puma.rb", settings)
    site.write("config/application.rb", RUBY_CLIENT + RAILS_SHOP)
    site.write("bin/rails", "#!/usr/bin/env ruby\nAPP_PATH = File.expand_path('config/application')\nrequire 'rails/commands'\n")
    (site.directory / "bin/rails").chmod(0o755)
    # These variables would make Rails open a port instead of the socket.
    site.variables = {name: value for name, value in site.variables.items() if name not in ("PORT", "BINDING", "HOST")}
    site.variables.update(RAILS_ENV="production", PATH=f"{site.directory}/bin:{site.variables['PATH']}")


@pytest.mark.parametrize("program", ["puma", "rails server"])
@pytest.mark.parametrize(("workers", "preloads"), [(0, False), (2, False), (2, True)])
def test_a_leader_under_puma_finishes_its_job_at_each_restart_and_at_the_end(site: Site, program: str, workers: int, preloads: bool) -> None:
    write_shop(site, program, workers, preloads)
    server = site.start(*program.split())

    def jobs() -> list[str]:
        return re.findall(r"job (begins|ends)", "\n".join(site.lines()))

    def wait_for_leader(starts: int) -> None:
        ready = "booted in" if workers else "Use Ctrl-C"
        site.wait_for(lambda: sum(ready in line for line in site.lines()) == starts * max(workers, 1) and jobs()[-1:] == ["begins"])

    # SIGUSR1 is a phased restart where Puma can make one, and otherwise a hot restart like SIGUSR2.
    for starts, number in enumerate([signal.SIGUSR1, signal.SIGUSR2, signal.SIGTERM], 1):
        wait_for_leader(starts)
        server.send_signal(number)
    server.wait(PATIENCE_S)
    assert jobs() == ["begins", "ends"] * jobs().count("begins")
    assert not site.server.exists("scheduler")


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_worker_of_gunicorn_leads_and_finishes_its_job(site: Site, is_replaced: bool) -> None:
    raised = re.findall(r"`(\w+)`", quotation("shutdown.md", r"In\sGunicorn,\sraise(.*?)[,.]"))
    settings = f"""
import sys
max_requests = 1
# These stand for the defaults, which are shorter than the job.
timeout = graceful_timeout = 2
{" = ".join(raised)} = 60

def post_worker_init(worker):
    import leader

def worker_exit(server, worker):
    if "leader" in sys.modules:
        sys.modules["leader"].stop_leading()
"""
    site.write("gunicorn.conf.py", settings)
    site.write("leader.py", PYTHON_JOB + PYTHON_LEADER)
    # Gunicorn puts its control socket there.
    site.variables.update(HOME=str(site.directory), XDG_RUNTIME_DIR=str(site.directory))
    server = site.start(sys.executable, "-m", "gunicorn", "wsgiref.simple_server:demo_app", "--bind", "unix:socket")

    def send_last_request() -> None:
        with socket.socket(socket.AF_UNIX) as browser:
            browser.connect(str(site.directory / "socket"))
            browser.sendall(b"GET / HTTP/1.0\r\n\r\n")
            assert b"200 OK" in browser.makefile("rb").read()

    check_job_finishes(site, server, send_last_request if is_replaced else server.terminate)
