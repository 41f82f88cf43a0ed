"""One replica of the payment service that ../SERVICES.md explains.

    python payments.py PORT    serves until TERM
    python payments.py fees    makes up the latest night, if that was missed

It needs ticketing-client, psycopg and APScheduler 3. The PG variables name a database with the tables of schema.sql.
"""

import contextlib
import json
import logging
import os
import signal
import socket
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

import psycopg
import ticketing.blocking
from apscheduler.schedulers.background import BackgroundScheduler
from apscheduler.triggers.cron import CronTrigger

# Give a day of the month or a weekday, not both. Write weekdays as names, such as mon-fri.
# In a zone with summer time, avoid the hour in which the clocks change.
SCHEDULE = os.environ.get("FEE_SCHEDULE", "30 1 * * *")
ZONE = "UTC"

log = logging.getLogger("payments")
stopping = threading.Event()

locks = ticketing.blocking.Client.from_env()


def pay(payment: str, account: str, amount: int, wait: float = 5) -> None:
    with locks.lock(f"account/{account}", wait=wait, retry=True) as ticket:
        book(payment, {ticket.key: ticket.token}, [(account, -amount)])


def transfer(payment: str, source: str, target: str, amount: int) -> None:
    with locks.lock_all([f"account/{source}", f"account/{target}"], wait=5, retry=True) as tickets:
        book(payment, tickets.tokens, [(source, -amount), (target, amount)])


class Refused(Exception):
    """The payment is not possible, and nothing was written."""


@contextlib.contextmanager
def fenced(tokens: Mapping[str, int]) -> Iterator[psycopg.Connection]:
    with psycopg.connect() as db:  # Commits at its end.
        db.execute("SET LOCAL idle_in_transaction_session_timeout = '30s'")
        for key in sorted(tokens):
            db.execute("CALL check_fence(%s, %s)", [key, tokens[key]])
        yield db


def book(payment: str, tokens: Mapping[str, int], changes: list[tuple[str, int]]) -> None:
    with fenced(tokens) as db:
        entry = [payment, json.dumps(changes)]
        if db.execute("INSERT INTO payments (id, changes) VALUES (%s, %s) ON CONFLICT DO NOTHING", entry).rowcount == 0:
            if db.execute("SELECT FROM payments WHERE id = %s AND changes <> %s", entry).rowcount == 1:
                raise Refused("this id belongs to another payment")
            return  # An earlier attempt has booked it.
        for account, change in changes:
            row = db.execute("SELECT balance FROM accounts WHERE name = %s", [account]).fetchone()
            if row is None or row[0] + change < 0:
                raise Refused(f"{account} is unknown or has too little money")
            db.execute("UPDATE accounts SET balance = %s WHERE name = %s", [row[0] + change, account])


def answer(attempt: Callable[[], None]) -> tuple[int, str]:
    try:
        attempt()
    except Refused as error:
        return 402, f"refused: {error}"
    except (ticketing.LockLost, psycopg.Error) as error:
        log.warning("a payment has an unknown outcome: %s", error)
        return 500, "unknown: retry with the same id"
    except ticketing.Error as error:
        log.warning("a payment was not started: %s", error)
        return 503, "not started: retry later"
    return 200, "paid"


jobs = ticketing.blocking.Client.from_env()


@jobs.once("fees", schedule=SCHEDULE, tz=ZONE, wait=3 * 3600, max_hold=2 * 3600, retry_failed=True)
def charge_fees() -> None:
    ticket = ticketing.blocking.current_ticket()
    assert ticket.run is not None
    log.info("charging the fees of %s", ticket.run.id)
    with psycopg.connect() as db:
        accounts = db.execute("SELECT name FROM accounts ORDER BY name").fetchall()
    for (account,) in accounts:
        if ticket.loss:
            return  # The call raises LockLost, and the run gets no record.
        with contextlib.suppress(Refused):  # An empty account pays no fee.
            pay(f"fee/{ticket.run.id}/{account}", account, 1, wait=60)


def nightly() -> None:
    try:
        charge_fees()
    except ticketing.Error:
        if not stopping.is_set():  # The shutdown ends a standby's wait with an error.
            raise


def start_scheduler() -> BackgroundScheduler:
    scheduler = BackgroundScheduler(timezone=ZONE, job_defaults={"misfire_grace_time": None, "max_instances": 3})
    scheduler.add_job(nightly, CronTrigger.from_crontab(SCHEDULE, ZONE))
    scheduler.start()
    return scheduler


term: ticketing.blocking.Leadership | None = None


def is_leader() -> bool:
    return term is not None and term.remaining() > 0


def lead(name: str) -> None:
    global term
    while not stopping.is_set():
        try:
            with locks.elect("receipts", name) as term:
                log.info("leading")
                while not stopping.is_set() and not term.loss:
                    if not try_next_receipt({term.key: term.token}):
                        stopping.wait(1)
        except Exception:
            if not stopping.is_set():
                log.exception("not leading")
                stopping.wait(1)


CLAIM_RECEIPT = """
    UPDATE payments
    SET receipt_attempts = receipt_attempts + 1, receipt_due = now() + interval '1 minute' * 2 ^ receipt_attempts
    WHERE id = (SELECT id FROM payments WHERE NOT receipt_sent AND receipt_due <= now() ORDER BY receipt_due LIMIT 1)
    RETURNING id"""


def try_next_receipt(tokens: Mapping[str, int]) -> bool:
    """Returns False if no receipt is due."""
    with fenced(tokens) as db:
        claimed = db.execute(CLAIM_RECEIPT).fetchone()
    if claimed is None:
        return False
    (payment,) = claimed
    try:
        mail(payment)
    except Exception:
        log.exception("could not mail %r", payment)
    else:
        with psycopg.connect() as db:
            db.execute("UPDATE payments SET receipt_sent = true WHERE id = %s", [payment])
    return True


def mail(payment: str) -> None:
    log.info("receipt for %r", payment)  # A real service would send mail, with a timeout.


class Handler(BaseHTTPRequestHandler):
    # A silent caller must not hold up the shutdown.
    timeout = 10

    def do_GET(self) -> None:
        self.reply(*((200, "yes" if is_leader() else "no") if self.path == "/leads" else (404, "not found")))

    def do_POST(self) -> None:
        url = urlsplit(self.path)
        if url.path != "/pay":
            self.reply(404, "not found")
            return
        query = dict(parse_qsl(url.query))
        try:
            payment, source, target, amount = query["id"], query["from"], query.get("to"), int(query["amount"])
            if amount <= 0 or source == target:
                raise ValueError
            if target is None:
                self.reply(*answer(lambda: pay(payment, source, amount)))
            else:
                self.reply(*answer(lambda: transfer(payment, source, target, amount)))
        # The library raises ValueError too, for a name that cannot be part of a key.
        except (KeyError, ValueError):
            self.reply(400, "give an id, an account in from, an amount above 0, and perhaps another account in to")

    def reply(self, status: int, text: str) -> None:
        body = f"{text}\n".encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, *_: object) -> None:
        pass


class Server(ThreadingHTTPServer):
    # With this, server_close waits for the requests in progress.
    daemon_threads = False
    # Python runs a signal's handler only in the main thread, so that must not sleep for long.
    timeout = 0.2


def main(port: int) -> None:
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stopping.set())
    server = Server(("127.0.0.1", port), Handler)
    scheduler = start_scheduler()
    candidate = threading.Thread(target=lead, args=[f"{socket.gethostname()}:{port}"])
    candidate.start()
    while not stopping.is_set():
        server.handle_request()

    jobs.close()  # Ends a standby's wait. A running job keeps its lock.
    server.server_close()  # Waits for the requests in progress.
    scheduler.shutdown()  # Waits for a running job and its record.
    if is_leader():
        candidate.join()  # It finishes its step, and resigns.
    locks.close()  # Ends a candidate's wait.


if __name__ == "__main__":
    logging.basicConfig(format="%(message)s")
    log.setLevel(logging.INFO)
    if sys.argv[1:] == ["fees"]:
        with locks, jobs:
            charge_fees()
    elif len(sys.argv) == 2 and sys.argv[1].isdecimal():
        main(int(sys.argv[1]))
    else:
        sys.exit("usage: python payments.py PORT|fees")
