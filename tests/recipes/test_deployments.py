"""Stops each scheduler, job runner and server of the manual in the middle of a job, while a second copy is running."""

import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator

import pytest

from conftest import ROOT, URL, Server, Site
from test_frameworks import blocks, compile_nestjs, faster, javascript, link_node_packages

PAGE = (ROOT / "docs" / "shutdown.md").read_text()
#: Longer than a release and a close try by default.
OUTAGE_S = 4
# Each job prints its process ID, and works until the file `finish` exists.
PYTHON_JOB = """
import os, time
from concurrent.futures import ThreadPoolExecutor

def work(*_):
    os.write(1, b"job begins in %d\\n" % os.getpid())
    while not os.path.exists("finish"):
        time.sleep(0.1)
    # This fails if the interpreter has begun to exit.
    ThreadPoolExecutor().submit(os.write, 1, b"job ends\\n").result()

write_report = ship_order = work
"""
RUBY_JOB = """
def ship_order(*)
  $stdout.syswrite "job begins in #{Process.pid}\\n"
  sleep 0.1 until File.exist?("finish")
  $stdout.syswrite "job ends\\n"
end
"""
NODE_JOB = """
import { existsSync } from "node:fs";
async function writeReport() {
  console.log(`job begins in ${process.pid}`);
  while (!existsSync("finish")) await new Promise((resolve) => setTimeout(resolve, 100));
  console.log("job ends");
}
"""
#: It keeps the process alive, as the server and the database connection of a real application do.
NODE_SERVER = """
import { createServer } from "node:http";
const server = createServer().listen(`socket-${process.pid}`, () => console.log("listening"));
"""
[NODE_LEADER] = re.findall(r"```js\n(.*?)```", (ROOT / "docs" / "leader-election.md").read_text(), re.DOTALL)

both_signals = pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=["SIGTERM", "SIGINT"])


def advice(subject: str) -> str:
    """Returns the last piece of code in the second cell of the subject's row."""
    [cell] = re.findall(rf"^\|[^|]*\b{subject}\b[^|]*\|([^|]*)", PAGE, re.MULTILINE)
    return str(re.findall(r"`(.*?)`", cell)[-1])


def close(language: str) -> str:
    return advice(language).replace("client.", "locks.")


def node_handler(calls: str) -> str:
    """Returns the signal handler for a worker that is stopped by these calls."""
    [handler] = re.findall(r"```js\n(.*?)```", PAGE, re.DOTALL)
    before, after = handler.split("stopReports(), stopLeading()")
    return f"{before}{calls}{after}"


def events(site: Site) -> list[str]:
    return [line.split()[1] for line in site.lines() if line.startswith("job ")]


def working(site: Site, copies: list[subprocess.Popen[bytes]]) -> subprocess.Popen[bytes]:
    """Waits until a job has begun, and returns its copy."""
    site.wait_for(lambda: events(site) != [])
    [pid] = [int(line.split()[-1]) for line in site.lines() if line.startswith("job begins")]
    [copy] = [copy for copy in copies if copy.pid == os.getsid(pid)]
    return copy


def check_scheduler(site: Site, command: list[str], number: int, status: int = 0, rest_of_job_s: float = 2) -> None:
    """The job keeps its lock and finishes, its process ends, and the other copy does not repeat it."""
    old = working(site, [site.start(*command) for _ in range(2)])
    site.wait_for(lambda: sum(int(client["age"]) >= 3 for client in site.server.client_list()) > 2)
    token = site.server.get("report")
    old.send_signal(number)
    time.sleep(rest_of_job_s)
    assert old.poll() is None
    assert site.server.get("report") == token
    site.write("finish", "")
    site.join(old, status)
    time.sleep(2)  # The other copy fires again.
    assert site.server.get("report") != token
    assert events(site) == ["begins", "ends"]


@both_signals
def test_apscheduler_finishes_its_job(site: Site, number: int) -> None:
    # The job uses its scheduler after the signal, which would deadlock with scheduler.shutdown().
    job = PYTHON_JOB + "def write_report(): work(); scheduler.get_jobs()\n"
    site.write("app.py", job + faster("APScheduler", 'second="0"', 'second="*"').replace("every=60", "every=3600"))
    check_scheduler(site, [sys.executable, "app.py"], number)


@both_signals
def test_a_node_cron_worker_finishes_its_job(site: Site, number: int) -> None:
    site.write("app.js", javascript(site, "node-cron", NODE_JOB) + NODE_SERVER + node_handler("stopReports()"))
    check_scheduler(site, ["node", "app.js"], number)


def test_a_node_cron_worker_logs_a_job_that_fails_during_the_stop(site: Site) -> None:
    job = NODE_JOB.replace('console.log("job ends");', 'throw new Error("the report failed");') + "console.error = console.log;"
    # A later run would delay the exit, so the schedule ends with the first one.
    only_once = 'task.once("execution:started", () => task.stop());'
    site.write("app.js", javascript(site, "node-cron", job) + only_once + NODE_SERVER + node_handler("stopReports()"))
    worker = working(site, [site.start("node", "app.js")])
    worker.terminate()
    site.write("finish", "")
    site.join(worker)
    assert any("the report failed" in line for line in site.lines())


@pytest.mark.parametrize("busy", ["report", "scheduler"])
def test_a_node_worker_finishes_its_work_although_one_job_is_idle_and_another_fails(site: Site, busy: str) -> None:
    if busy == "report":
        site.write("busy.js", javascript(site, "node-cron", NODE_JOB) + "export default stopReports;")
    else:
        link_node_packages(site)
        site.write("busy.js", NODE_LEADER.replace('console.log("job started")', "await writeReport()") + NODE_JOB + "export default stopLeading;")
    site.write("idle.js", faster("node-cron", '"report"', '"cleanup"') + "function writeReport() {}")
    application = """
import stopBusy from "./busy.js";
import { stopReports as stopIdle } from "./idle.js";
console.error = console.log;
async function fail() {
  await stopIdle();
  setTimeout(() => console.log("still running"), 1000);
  throw new Error("cannot stop");
}
"""
    site.write("app.js", application + NODE_SERVER + node_handler("stopIdle(), fail(), stopBusy()"))
    site.variables["REDLOCK_TTL"] = "10m"
    worker = working(site, [site.start("node", "app.js")])
    token = site.server.get(busy)
    worker.terminate()
    site.wait_for(lambda: "still running" in site.lines())
    assert site.server.get(busy) == token
    site.write("finish", "")
    site.join(worker, 1)
    assert events(site) == ["begins", "ends"]
    assert "Error: cannot stop" in site.lines()
    assert site.server.get(busy) != token


def test_node_cron_finishes_its_job_in_the_shutdown_of_an_application(site: Site) -> None:
    # A later call stands by until the stop. Its end must not be mistaken for the end of the job.
    shutdown = 'process.once("SIGTERM", () => setTimeout(() => stopReports().then(() => process.exit(7)), 1500));'
    site.write("app.js", javascript(site, "node-cron", NODE_JOB) + NODE_SERVER + shutdown)
    check_scheduler(site, ["node", "app.js"], signal.SIGTERM, status=7, rest_of_job_s=4)


@both_signals
def test_node_cron_leaves_the_signals_to_the_application(site: Site, number: int) -> None:
    site.write("app.js", javascript(site, "node-cron", NODE_JOB) + NODE_SERVER)
    application = site.start("node", "app.js")
    site.wait_for(lambda: "listening" in site.lines())
    application.send_signal(number)
    site.join(application, -number)


def test_nestjs_finishes_its_job(site: Site) -> None:
    compile_nestjs(site, javascript(site, "NestJS", NODE_JOB))
    check_scheduler(site, ["node", "app.js"], signal.SIGTERM, status=-signal.SIGTERM)


def test_celery_beat_ends_before_its_standby_starts(site: Site) -> None:
    [line] = re.findall(r"^redlock run .* celery-beat .*", (ROOT / "docs" / "recipes.md").read_text(), re.MULTILINE)
    application = """
import atexit, os, time
from celery import Celery, signals
app = Celery(broker=os.environ["REDIS_URL"])

@signals.beat_init.connect
def begin(**_):
    os.write(1, b"job begins in %d\\n" % os.getpid())

@atexit.register
def end():
    while not os.path.exists("finish"):
        time.sleep(0.1)
    os.write(1, b"job ends\\n")
"""
    site.write("app.py", application)
    site.variables["PATH"] = os.path.dirname(sys.executable) + os.pathsep + site.variables["PATH"]
    old = working(site, [site.start(*line.replace("/var/lib/app/", name).split()) for name in ("one-", "two-")])
    site.wait_for(lambda: site.server.exists("celery-beat:redlock-queue") == 1)
    token = site.server.get("celery-beat")
    old.terminate()
    time.sleep(2)
    assert site.server.get("celery-beat") == token
    site.write("finish", "")
    site.join(old)
    site.wait_for(lambda: events(site) == ["begins", "ends", "begins"])


@pytest.fixture
def node(site: Site, ports: list[int]) -> Server:
    """A server for the locks alone, so that its restart does not disturb the queue. Its clients have the default timeouts."""
    server = Server(site, ports[0], "appendonly yes")
    site.wait_for(lambda: server.info().get("loading") == 0)
    site.variables.update(REDLOCK_SERVERS=server.url, REDLOCK_TTL="5m")
    return server


def check_runner(site: Site, node: Server, copies: list[subprocess.Popen[bytes]], status: int = 0, name: str = "orders/42") -> None:
    """The job keeps its lock and finishes once. The node is down by then, so only the close can release the lock."""
    old = working(site, copies)
    token = node.client.get(name)
    old.terminate()
    time.sleep(2)
    assert token and node.client.get(name) == token
    node.stop()
    site.write("finish", "")
    time.sleep(OUTAGE_S)
    node.start_again()
    site.join(old, status)
    site.wait_for(lambda: node.info().get("loading") == 0)
    assert node.client.get(name) != token
    assert events(site) == ["begins", "ends"]


def test_celery_finishes_its_job_and_releases(site: Site, node: Server) -> None:
    hooks = f"""
from celery import signals

@signals.{advice("Celery")}.connect
def close(**_):
    {close("Python")}

@signals.task_success.connect
def succeed(**_):
    os.write(1, b"succeeded\\n")
"""
    site.write("shop.py", blocks("Celery")[0] + PYTHON_JOB + hooks)
    site.run(sys.executable, "-c", "import shop; shop.ship.delay(42)")
    worker = "-m celery --quiet --app shop worker --concurrency 1 --without-mingle --without-gossip --without-heartbeat"
    check_runner(site, node, [site.start(sys.executable, *worker.split()) for _ in range(2)])
    assert site.lines().count("succeeded") == 1
    assert site.server.exists("celery", "unacked") == 0


def test_rq_finishes_its_job_and_releases(site: Site, node: Server) -> None:
    job = f"""
from libredlock import Client

def ship():
    locks = Client()
    try:
        with locks.lock("orders/42"):
            work()
    finally:
        {close("Python")}
"""
    site.write("shop.py", PYTHON_JOB + job)
    rq = (sys.executable, "-m", "rq.cli")
    site.run(*rq, "enqueue", "--url", URL, "shop.ship")
    check_runner(site, node, [site.start(*rq, "worker", "--url", URL) for _ in range(2)])
    assert site.server.zcard("rq:finished:default") == 1


def test_sidekiq_finishes_its_active_job_and_releases(site: Site, node: Server) -> None:
    application = """
GlobalID.app = "shop"
Order = Struct.new(:id) do
  include GlobalID::Identification
  def self.find(id) = new(id)
end
ActiveJob::Base.logger = Logger.new($stderr)
ActiveJob::Base.queue_adapter = :sidekiq
"""
    recipe = blocks("ActiveJob")[0].replace("Client.new", f"Client.new({advice('Sidekiq')})")
    site.write("shop.rb", recipe + RUBY_JOB + application)
    site.run("ruby", "-r./shop", "-e", "ShipJob.perform_later(Order.find(42))")
    check_runner(site, node, [site.start("sidekiq", "--require", "./shop.rb") for _ in range(2)])
    assert site.server.exists("queue:default", "retry", "schedule") == 0


def test_nestjs_releases(site: Site, node: Server) -> None:
    module = f"""AppModule {{
  constructor(private readonly locks: Client) {{}}
  async {advice("NestJS")}() {{ const {{ locks }} = this; {close("Node.js")}; }}
}}"""
    compile_nestjs(site, javascript(site, "NestJS", NODE_JOB).replace("AppModule {}", module))
    check_runner(site, node, [site.start("node", "app.js") for _ in range(2)], status=-signal.SIGTERM, name="report")


@pytest.fixture
def browser() -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX) as connection:
        yield connection


def check_request(site: Site, node: Server, browser: socket.socket, *command: str, status: int = 0) -> None:
    """The job is a request. The command's last word ends where the name of a Unix socket belongs."""
    copies = [site.start(*command[:-1], command[-1] + name) for name in ("old", "new")]
    site.wait_for(lambda: browser.connect_ex(str(site.directory / "old")) == 0)
    browser.sendall(b"GET / HTTP/1.0\r\n\r\n")
    check_runner(site, node, copies, status)
    assert browser.recv(100).split()[1] == b"200"


def test_gunicorn_finishes_its_request_and_releases(site: Site, node: Server, browser: socket.socket) -> None:
    application = """
from libredlock import Client
locks = Client()

def app(environment, respond):
    with locks.lock("orders/42"):
        work()
    respond("200 OK", [])
    return []
"""
    site.write("shop.py", PYTHON_JOB + application)
    site.write("gunicorn.conf.py", f"def {advice('Gunicorn')}(server, worker):\n    from shop import locks\n    {close('Python')}\n")
    # Gunicorn puts its control socket there.
    site.variables.update(HOME=str(site.directory), XDG_RUNTIME_DIR=str(site.directory))
    check_request(site, node, browser, sys.executable, "-m", "gunicorn", "shop:app", "--bind", "unix:")


def test_puma_finishes_its_request_and_releases(site: Site, node: Server, browser: socket.socket) -> None:
    application = f"""
require "redlock/ffi"
locks = Redlock::FFI::Client.new({advice("Puma")})
run ->(_) {{ locks.synchronize("orders/42") {{ ship_order }} && [200, {{}}, []] }}
"""
    site.write("config.ru", RUBY_JOB + application)
    check_request(site, node, browser, "puma", "--bind", "unix://", status=-signal.SIGTERM)


def test_uvicorn_waits_for_its_leader_and_releases(site: Site, node: Server) -> None:
    application = f"""
import asyncio, contextlib, threading
from libredlock import Client
from starlette.applications import Starlette
locks = Client()

def schedule(term):
    if not os.path.exists("finish"):
        work()
    term.stop.wait()

@contextlib.asynccontextmanager
async def lifespan(app):
    stop = threading.Event()
    leader = threading.Thread(target=lambda: locks.lead("scheduler", schedule, stop=stop), daemon=True)
    leader.start()
    yield
    stop.set()
    await asyncio.to_thread(leader.join)
    {close("Python")}

app = Starlette(lifespan=lifespan)
"""
    site.write("shop.py", PYTHON_JOB + application)
    copies = [site.start(sys.executable, "-m", "uvicorn", "shop:app", "--uds", name) for name in ("one", "two")]
    site.wait_for(lambda: all((site.directory / name).exists() for name in ("one", "two")))
    check_runner(site, node, copies, status=-signal.SIGTERM, name="scheduler")
