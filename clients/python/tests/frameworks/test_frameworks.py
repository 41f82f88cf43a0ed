"""The installed client in the servers that Python programs are deployed in. `clients/test python` runs this."""

import asyncio
import contextlib
import importlib.metadata
import itertools
import json
import os
import re
import signal
import socket
import ssl
import subprocess
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import freezegun
import pytest
import uvloop
from patched_app import PATCHES

import ticketing
from ticketing.testing import BlockingMemoryClient

CALLS = 6
PATIENCE = 120


@pytest.fixture
def next_tokens(ticketing_client):
    """The tokens of the server's next grants, one for each call."""
    with ticketing_client.lock("probe", wait=PATIENCE) as ticket:
        return range(ticket.token + 1, ticket.token + 1 + CALLS)


@pytest.fixture
def start(ticketing_server, tmp_path):
    """Starts a module in a process group of its own, with the server in its environment."""
    environment = {
        **os.environ,
        "TICKETING_ADDRS": ",".join(ticketing_server.addresses),
        "TICKETING_AUTH_TOKEN": ticketing_server.auth_token,
        "PYTHONPATH": str(Path(__file__).parent),
        "HOME": str(tmp_path),
        "XDG_RUNTIME_DIR": str(tmp_path),
        "CALLS": str(CALLS),
    }
    processes = []

    def start(command, *descriptors):
        options = {"cwd": tmp_path, "env": environment, "pass_fds": descriptors, "start_new_session": True}
        processes.append(subprocess.Popen([sys.executable, "-m", *command.split()], **options))
        return processes[-1]

    yield start
    for process in processes:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@pytest.mark.parametrize(
    ("command", "place"),
    [
        ("uvicorn asgi_app:app --lifespan off --fd {}", "uvloop"),
        ("gunicorn wsgi_app:app --preload --workers 2 --bind fd://{}", "worker"),
        ("gunicorn wsgi_app:app --preload --worker-class gevent --bind fd://{}", "worker"),
    ],
)
def test_every_request_gets_the_lock(start, next_tokens, command, place):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/"
        start(command.format(listener.fileno()), listener.fileno())

    def request(_):
        with urllib.request.urlopen(url, timeout=PATIENCE) as response:
            return response.read().decode()

    with ThreadPoolExecutor(CALLS) as pool:
        assert set(pool.map(request, range(CALLS))) == {f"{place} {token}" for token in next_tokens}


def test_every_task_of_a_prefork_worker_gets_the_lock(start, next_tokens, tmp_path):
    start("celery --app celery_app worker --pool prefork --concurrency 2 --without-mingle --without-gossip")
    until = time.monotonic() + PATIENCE
    while len(list(tmp_path.glob("*.done"))) < CALLS and time.monotonic() < until:
        time.sleep(0.05)
    assert {file.stem for file in tmp_path.glob("*.done")} == {f"worker-{token}" for token in next_tokens}


@pytest.mark.parametrize(
    "command",
    [
        "celery --app once_jobs worker --pool prefork --concurrency 2 --without-mingle --without-gossip",
        "once_jobs apscheduler",
        "once_jobs django",
    ],
)
def test_one_of_three_workers_runs_each_job_and_takes_over_from_a_killed_one(start, tmp_path, command):
    calls = tmp_path / "calls"
    calls.touch()
    for _ in range(3):
        start(command)
    # Of nine calls, one is killed.
    expected = ["ran v1", "ran v2", "ran v3", *5 * ["skipped ok"]]
    until = time.monotonic() + PATIENCE
    while calls.read_text().count("\n") < len(expected) and time.monotonic() < until:
        time.sleep(0.05)
    assert sorted(calls.read_text().splitlines()) == expected
    assert (tmp_path / "killed").exists()


def lines_when(file, condition):
    """Returns the lines of a file once they meet the condition."""
    file.touch()
    until = time.monotonic() + PATIENCE
    while not condition(lines := file.read_text().splitlines()):
        assert time.monotonic() < until, f"{file.name} has only {lines}"
        time.sleep(0.05)
    return lines


def readme_example(word: str) -> str:
    readme = importlib.metadata.metadata("ticketing-client").get_payload()
    [recipe] = [code for code in re.findall(r"```python\n(.*?)```", readme, re.DOTALL) if word in code]
    return recipe


def celery_recipe():
    return readme_example("Celery")


@pytest.mark.parametrize(("omitted", "state"), [("", "held"), ("@transaction.non_atomic_requests", "free")])
def test_the_django_recipe_commits_under_its_lock(start, tmp_path, omitted: str, state: str) -> None:
    recipe = readme_example("django.db").replace(omitted, "")
    (tmp_path / "recipe.py").write_text(recipe.replace("...", 'return request.META["work"]()'))
    assert start("django_commit").wait(PATIENCE) == 0
    assert (tmp_path / "at-commit").read_text() == state


def work_off_a_backlog(start, folder, hold="max_hold=660"):
    """Runs the README's recipe, with seconds for hours. Two schedulers fill the queue before a worker starts.
    Returns the time of each task."""
    recipe = f"def hours(): return (int(time.time()) - {int(time.time())}) * 3600\n{celery_recipe()}"
    changes = {"crontab.from_string(SCHEDULE)": "1", "(time.time)": "(hours)", "delay=60": "delay=1"}
    changes["max_hold=660"] = hold
    for old, new in changes.items():
        assert old in recipe
        recipe = recipe.replace(old, new)
    (folder / "recipe.py").write_text(recipe)
    schedulers = [start(f"celery --app celery_backlog beat --schedule {name}") for name in "ab"]
    lines_when(folder / "sent", lambda sent: 3 <= len(set(sent)) < len(sent))
    (folder / "enough").touch()
    assert [scheduler.wait(PATIENCE) for scheduler in schedulers] == [0, 0]
    sent = (folder / "sent").read_text().splitlines()
    start("celery --app celery_backlog worker --concurrency 2 --without-mingle --without-gossip --without-heartbeat")
    return sent


def test_the_celery_recipe_runs_each_tick_of_a_backlog_once(start, tmp_path):
    sent = work_off_a_backlog(start, tmp_path)
    lines_when(tmp_path / "succeeded", lambda succeeded: len(succeeded) == len(sent))
    assert sorted((tmp_path / "ran").read_text().split()) == sorted(set(sent))


def test_a_hung_task_blocks_neither_celerys_pool_nor_its_job(start, tmp_path):
    (tmp_path / "hang").touch()
    sent = work_off_a_backlog(start, tmp_path, "max_hold=12, lease=12")
    sent.remove(*lines_when(tmp_path / "hung", bool))
    lines_when(tmp_path / "succeeded", lambda succeeded: len(succeeded) == len(sent))
    assert sorted((tmp_path / "ran").read_text().split()) == sorted(set(sent))
    # The other tasks gave their process back while the hung one held the key.
    assert (tmp_path / "retried").exists()


@pytest.mark.parametrize(
    ("pool", "skipped", "error"), [("prefork", 596, "TimeLimitExceeded"), ("solo", 656, "LockLost")]
)
def test_the_celery_recipe_does_not_repeat_a_slow_task(start, tmp_path, pool, skipped, error):
    """The first `skipped` seconds of the task are taken off its limits. The solo pool enforces no time limit."""
    limits = re.compile(r"\b(time_limit|max_hold)=(\d+)")
    recipe = limits.sub(lambda limit: f"{limit[1]}={max(int(limit[2]) - skipped, 4)}", celery_recipe())
    (tmp_path / "recipe.py").write_text(recipe)
    start(f"celery --app celery_slow worker --pool {pool} --concurrency 1 --without-mingle --without-gossip")
    [line] = lines_when(tmp_path / "celery-task-meta-slow", lambda lines: lines and lines[-1].endswith("}"))
    result = json.loads(line)
    assert (result["status"], result["result"]["exc_type"]) == ("FAILURE", error)
    assert (tmp_path / "started").read_text() == "once\n"


def test_the_celery_recipe_fails_the_copy_of_a_failed_task_without_a_retry(start, tmp_path) -> None:
    (tmp_path / "recipe.py").write_text(celery_recipe())
    start("celery --app celery_failed worker --concurrency 1 --without-mingle --without-gossip")
    for task, error in (("first", "KeyError"), ("copy", "RunFailed")):
        [line] = lines_when(tmp_path / f"celery-task-meta-{task}", lambda lines: lines and lines[-1].endswith("}"))
        result = json.loads(line)
        assert (result["status"], (result["result"] or {}).get("exc_type")) == ("FAILURE", error)


def test_two_clients_and_django_work_under_gevent(start):
    assert start("gevent_app").wait(PATIENCE) == 0


@pytest.mark.parametrize(("patch", "order"), [("none", "after"), *itertools.product(PATCHES, ["before", "after"])])
def test_the_blocking_client_works_with_each_patch(start, ticketing_client, capfd, patch, order):
    code = start(f"patched_app {patch} {order}").wait(PATIENCE)
    assert (code, capfd.readouterr().err) == (0, "")
    # Well within the lease of 250 s.
    ticketing_client.acquire("at-exit", wait=10, lease=30).release()


@pytest.mark.parametrize("real_asyncio", [False, True])
@pytest.mark.parametrize("options", [{"per": 86_400}, {"schedule": "@daily", "tz": "UTC"}], ids=["per", "schedule"])
@pytest.mark.parametrize("backend", ["memory", "server"])
def test_once_returns_if_time_is_frozen_just_before_its_tick(ticketing_client, backend, options, real_asyncio):
    # The clients close first, which ends a call that hangs.
    with ThreadPoolExecutor() as pool, BlockingMemoryClient() as memory, ticketing_client as server:
        job = (memory if backend == "memory" else server).once("job", **options)(lambda: "ran")
        with freezegun.freeze_time("2026-03-01 23:59:58", real_asyncio=real_asyncio):
            assert pool.submit(lambda: [job(), job()]).result(PATIENCE) == ["ran", None]


def test_uvloop_resolves_names_and_reports_a_tls_failure(ticketing_server):
    addresses = [address.replace("127.0.0.1", "localhost") for address in ticketing_server.addresses]

    async def use():
        async with ticketing.Client(addresses, auth_token=ticketing_server.auth_token) as client:
            await client.wait_ready(PATIENCE)
        async with ticketing.Client(addresses, tls=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)) as client:
            with pytest.raises(ticketing.TlsError):
                await client.wait_ready(PATIENCE)
        assert asyncio.all_tasks() == {asyncio.current_task()}

    uvloop.run(use())
