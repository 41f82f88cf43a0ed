"""Requests the README's view under ATOMIC_REQUESTS, and records whether its lock was held at the commit."""

from pathlib import Path

import django
import recipe
from django.conf import settings
from django.db import connection, transaction
from django.http import HttpResponse
from django.test import Client
from django.urls import path


def record() -> None:
    Path("at-commit").write_text("held" if recipe.client.holders("stock") else "free")


def work() -> HttpResponse:
    assert connection.in_atomic_block
    transaction.on_commit(record)
    return HttpResponse()


database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:", "ATOMIC_REQUESTS": True}
settings.configure(ROOT_URLCONF=__name__, DATABASES={"default": database}, SECRET_KEY="test")
django.setup()
urlpatterns = [path("", recipe.sell)]
assert Client().get("/", work=work).status_code == 200
