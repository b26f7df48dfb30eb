"""One AsyncClient as a global variable of an application, where each request or test has an event loop of its own."""

import os
import subprocess

import pytest

CLIENT = """
import asyncio, os
from libredlock import AsyncClient
client = AsyncClient(os.environ["NODES"].split(","), node_timeout=2)
lock = client.lock(os.environ["NAME"], ttl=30)
"""
FASTAPI = """
from fastapi import FastAPI
from fastapi.testclient import TestClient
app = FastAPI()

@app.get("/")
async def view():
    async with lock:
        return "done"

print([TestClient(app).get("/").json() for _ in range(3)])
with TestClient(app) as web:
    print([web.get("/").json() for _ in range(3)])
"""
DJANGO = """
import django
from concurrent.futures import ThreadPoolExecutor
from django.conf import settings
from django.http import HttpResponse
from django.test import Client
from django.urls import path

async def view(request):
    async with lock:
        await asyncio.sleep(0.01)
        return HttpResponse("done")

urlpatterns = [path("", view)]
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"])
django.setup()
with ThreadPoolExecutor(4) as pool:
    print({response.content for response in pool.map(lambda _: Client().get("/"), range(20))})
"""
TESTS = """
import pytest, pytest_asyncio

@pytest_asyncio.fixture
async def held():
    async with lock:
        yield lock

@pytest.mark.asyncio
@pytest.mark.parametrize("number", range(3))
async def test_lock(number, held):
    assert held.locked() and not await client.lock(held.name, ttl=30).acquire(timeout=0)
"""


@pytest.fixture
def run(python, urls, name, tmp_path):
    def run(program, *arguments):
        (tmp_path / "program.py").write_text(CLIENT + program)
        variables = {**os.environ, "NODES": ",".join(urls), "NAME": name}
        command = [python, *arguments, "program.py"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=300, cwd=tmp_path, env=variables)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    return run


def test_the_test_client_of_fastapi(run):
    assert run(FASTAPI) == "['done', 'done', 'done']\n" * 2


def test_async_views_of_django_in_several_threads(run):
    assert run(DJANGO) == "{b'done'}\n"


def test_pytest_asyncio(run):
    assert "3 passed" in run(TESTS, "-m", "pytest", "-p", "no:cacheprovider")
