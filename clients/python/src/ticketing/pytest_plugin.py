"""Fixtures with a real server. pytest loads them when the package is installed."""

from __future__ import annotations

import secrets
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from typing import NamedTuple

import pytest

from . import blocking
from ._errors import Error

#: Seconds that a server may take to start.
START_TIMEOUT = 60


class Server(NamedTuple):
    """A running server: pass both fields to a client."""

    addresses: list[str]
    auth_token: str


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--ticketing-binary", default="ticketing", help="the server for the fixture ticketing_server")


@pytest.fixture
def ticketing_server(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """A new single server on loopback, in which no lock is held.

    Its tokens start at the clock, so a database that outlives a test accepts those of the next.
    """
    name = request.config.getoption("--ticketing-binary")
    binary = shutil.which(name)
    if binary is None:
        pytest.fail(f"{name} was not found: put it in PATH, or pass --ticketing-binary", pytrace=False)
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    server = Server([f"127.0.0.1:{port}"], secrets.token_hex(16))
    log = tmp_path_factory.mktemp("ticketing") / "server.log"
    command = [binary, "serve", "--port", str(port), "--admin-bind", "off"]
    # No other variable is passed, because the server reads its settings from the environment.
    environment = {
        "AUTH_TOKEN": server.auth_token,
        "ALLOW_VOLATILE_STATE": "true",
        "SINGLE_TOKEN_FLOOR": str(time.time_ns() // 1000),
    }
    with log.open("wb") as output:
        process = subprocess.Popen(command, env=environment, stdout=output, stderr=output)
    try:
        if not _has_started(process, server):
            pytest.fail(f"the server did not start:\n{log.read_text(errors='replace')}", pytrace=False)
        yield server
    finally:
        process.kill()
        process.wait()


@pytest.fixture
def ticketing_client(ticketing_server: Server) -> Iterator[blocking.Client]:
    """A blocking client of ``ticketing_server``."""
    with blocking.Client(ticketing_server.addresses, auth_token=ticketing_server.auth_token) as client:
        yield client


def _has_started(process: subprocess.Popen[bytes], server: Server) -> bool:
    """Waits until the server answers a request. Returns False if it exits first, or takes too long."""
    for _ in range(START_TIMEOUT):
        if process.poll() is not None:
            break
        with blocking.Client(server.addresses, auth_token=server.auth_token) as client:
            try:
                client.wait_ready(1)
            except Error:
                continue
            return True
    return False
