"""Runs the workers that the guides for C, C++, Go and Ruby show under "Shutting down", as real processes."""

import os
import re
import signal
import time
from collections.abc import Callable

import pytest

from conftest import ROOT, Site

# Each job prints `begins`, and works until the file `finish` exists. In C and C++, that is its first page, and it prints `ends` at its last.
C_JOB = """
#include <signal.h>
#include <stdio.h>
#include <unistd.h>

static void write_page(int page)
{
    if (page == 0 || page == 99) {
        puts(page == 0 ? "begins" : "ends");
        fflush(stdout);
    }
    while (access("finish", F_OK) != 0)
        usleep(10000);
    usleep(10000);
}
"""
C_MAIN = """
int main(void)
{
    redlock_t *rl = NULL;
    if (redlock_new_from_environment(NULL, &rl, NULL) != REDLOCK_OK)
        return 1;
    serve(rl);
    redlock_free(rl);
}
"""
CPP_HEADERS = """
#include <csignal>
#include <iostream>
#include <thread>
#include <redlock.hpp>
using namespace std::chrono_literals;
"""
GO_PROGRAM = """
package main

import ("context"; "fmt"; "log"; "os"; "os/signal"; "syscall"; "time")
import redlock "github.com/libredlock/libredlock/bindings/go"

func writeReport(ctx context.Context) error {
    fmt.Println("begins")
    for ctx.Err() == nil {
        if _, err := os.Stat("finish"); err == nil {
            fmt.Println("ends")
            return nil
        }
        time.Sleep(10 * time.Millisecond)
    }
    return ctx.Err()
}

func main() {
    client, err := redlock.New(nil)
    if err != nil {
        log.Fatal(err)
    }
    serve(client)
}
"""
RUBY_JOB = """
require "redlock/ffi"
$stdout.sync = true

def write_report(lease)
  puts "begins"
  until File.exist?("finish")
    lease.check!
    sleep 0.01
  end
  puts "ends"
end
"""

TTL_S = 4

Build = Callable[[Site], list[str]]


def examples(language: str, heading: str) -> list[str]:
    section = (ROOT / "docs" / f"{language}.md").read_text().split(f"## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)


def worker(language: str) -> str:
    return examples(language, "Waiting and skipping")[0] + examples(language, "Shutting down")[0]


def compiled(site: Site, compiler: str, source: str) -> list[str]:
    (site.directory / "libredlock.so.0").symlink_to(os.environ["REDLOCK_LIBRARY"])
    site.run(compiler, f"-I{ROOT}/include", source, "libredlock.so.0", "-pthread", "-Wl,-rpath,$ORIGIN", "-o", "app")
    return ["./app"]


def c(site: Site) -> list[str]:
    site.write("app.c", "#include <redlock.h>" + C_JOB + worker("c") + C_MAIN)
    return compiled(site, "cc", "app.c")


def cpp(site: Site) -> list[str]:
    site.write("app.cpp", CPP_HEADERS + C_JOB + worker("cpp") + "int main() { serve(redlock::client::from_environment()); }")
    return compiled(site, "g++", "app.cpp")


def go(site: Site) -> list[str]:
    site.write("app.go", GO_PROGRAM + examples("go", "Shutting down")[0])
    site.run("go", "-C", str(ROOT / "bindings/go"), "build", "-buildvcs=false", "-o", str(site.directory / "app"), str(site.directory / "app.go"))
    return ["./app"]


def ruby(site: Site) -> list[str]:
    site.write("app.rb", RUBY_JOB + "".join(examples("ruby", "Shutting down")))
    return ["ruby", "app.rb"]


every_worker = pytest.mark.parametrize("build", [c, cpp, go, ruby])


@every_worker
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=["SIGTERM", "SIGINT"])
def test_a_signal_lets_the_job_finish_while_another_copy_skips_it(site: Site, build: Build, number: int) -> None:
    command = build(site)
    holder = site.start(*command)
    site.wait_for(lambda: site.lines() == ["begins"])
    token = site.server.get("report")
    holder.send_signal(number)

    def attempts() -> int:
        return int(site.server.info("commandstats")["cmdstat_set"]["calls"])

    before = attempts()
    rival = site.start(*command)
    site.wait_for(lambda: attempts() >= before + 2)
    rival.send_signal(number)
    site.join(rival)
    assert site.server.get("report") == token

    site.write("finish", "")
    site.join(holder)
    assert (site.lines(), site.errors()) == (["begins", "ends"], "")
    assert not site.server.exists("report")


@every_worker
def test_a_loss_stops_the_job_and_not_the_worker(site: Site, build: Build) -> None:
    site.variables["REDLOCK_TTL"] = f"{TTL_S}s"
    process = site.start(*build(site))
    site.wait_for(lambda: site.lines() == ["begins"])
    site.server.set("report", "another holder")
    if build in (c, cpp):
        # They check the lease only between two pages. After one TTL, it has ended even if no notification has arrived.
        time.sleep(TTL_S)
        site.write("finish", "")
    site.wait_for(lambda: "lost" in site.errors())
    assert site.lines() == ["begins"]

    site.write("finish", "")
    site.server.delete("report")
    site.wait_for(lambda: "ends" in site.lines())
    process.terminate()
    site.join(process)
