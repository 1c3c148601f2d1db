"""Checks that killed containers pay each refund exactly once, and that no retry needs a person.

Containers pay through examples/bank on `bizra dev`, while the network loses messages, the model retries, the policy
changes and another region rotates its keys. Run it with `make check-payments`. It keeps its directory if it fails.
"""

import argparse
import collections
import contextlib
import dataclasses
import json
import os
import queue
import random
import shutil
import signal
import string
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.request
import uuid
from concurrent.futures import Future, ThreadPoolExecutor
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from bank_shop import CLONE, EXAMPLE, Shop, wait_until

CONTAINERS = 3
APPROVAL_ABOVE = 500
LOST_REQUESTS, LOST_RESPONSES = 0.05, 0.15
MODEL_TURNS_MAX = 50  # that a container survives
PIN_LAG_MAX = 20  # versions; a bundle has room for a few more

POLICY = """\
version: 1
extends: default
tools:
  refund: {{does: pays, idempotent: 12h}}
rules:
  - name: payment
    ask: {{does: pays}}
    when: args.amount > {approval_above}
    by: team:finance
    message: Finance approves large refunds (revision {revision}).
  - name: daily-limit
    deny: {{tool: refund}}
    above: {{sum: amount, limit: {total}, per: day}}
"""


@dataclasses.dataclass(frozen=True)
class Ticket:
    conversation: str
    order: str
    amount: Decimal

    def to_json(self) -> str:
        return json.dumps(vars(self), default=float)


def make_tickets(count: int, chance: random.Random) -> list[Ticket]:
    """Returns tickets whose orders look like passwords. Every tenth needs approval, and half have a whole amount."""
    letters = string.ascii_letters + string.digits
    formats = [("pi_3", letters, 23), ("ORD-", "0123456789abcdef", 8), ("", letters + "_-", 21)]

    tickets = []
    for number in range(count):
        prefix, alphabet, length = formats[number % len(formats)]
        order = prefix + "".join(chance.choices(alphabet, k=length))

        amount = Decimal(chance.randint(1, APPROVAL_ABOVE - 1) + (APPROVAL_ABOVE if number % 10 == 5 else 0))
        cents = chance.choice([0, chance.randint(1, 99)])
        tickets.append(Ticket(str(uuid.uuid4()), order, amount + Decimal(cents) / 100))
    return tickets


def write_policy(home: Path, tickets: list[Ticket], revision: int) -> Path:
    """Sets the limit to the exact total, so that a second charge for one payment makes another one fail."""
    total = sum(ticket.amount for ticket in tickets)
    path = home / "policy.yaml"
    path.write_text(POLICY.format(approval_above=APPROVAL_ABOVE, total=total, revision=revision))
    return path


class LossyNetwork(ThreadingHTTPServer):
    """A proxy in front of the bank that loses some requests and responses."""

    def __init__(self, bank: str, chance: random.Random) -> None:
        super().__init__(("127.0.0.1", 0), LossyHandler)
        self.bank, self.chance = bank, chance
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.responses: list[tuple[str, str]] = []  # the order and the text of each, including the lost ones
        self.losses: list[str] = []


class LossyHandler(BaseHTTPRequestHandler):
    server: LossyNetwork

    def do_POST(self) -> None:
        network, length = self.server, int(self.headers["Content-Length"])
        request = self.rfile.read(length)
        if len(request) < length:  # the container was killed
            return
        if network.chance.random() < LOST_REQUESTS:
            network.losses.append("request")
            return

        try:
            response = urllib.request.urlopen(network.bank, request)
        except urllib.error.HTTPError as refusal:
            response = refusal
        with response:
            text = response.read()
        network.responses.append((json.loads(request)["order"], text.decode()))

        # A short run could lose none by chance, so the first ones are always lost.
        if len(network.responses) <= CONTAINERS or network.chance.random() < LOST_RESPONSES:
            network.losses.append("response")
            return
        with contextlib.suppress(ConnectionError):
            self.send_response_only(response.status)
            self.end_headers()
            self.wfile.write(text)


class Finance:
    """An approver of the team finance, who approves every request."""

    def __init__(self, shop: Shop) -> None:
        self.shop = shop
        self.env = {"HOME": str(shop.home / "fay"), "BIZRA_CONTEXT": "", "BIZRA_PASSPHRASE": "correct horse battery staple"}
        self.approved: list[dict] = []
        Path(self.env["HOME"]).mkdir()

        invited = shop.run_json("bizra", "invite", "approver", "--name", "fay", "--teams", "finance")
        shop.start("login", "Waiting to be accepted", "bizra", "login", invited["code"], **self.env)
        shop.run("bizra", "access", "accept", "fay", "--yes")
        wait_until(lambda: "Logged in" in (shop.home / "login.log").read_text(), "the approver has logged in")

    def approve_until(self, stop: threading.Event) -> None:
        while not stop.wait(2):
            for request in self.shop.run_json("bizra", "approve", **self.env):
                if request["state"] == "waiting":
                    self.shop.run("bizra", "approve", request["id"], **self.env)
                    self.approved.append(request)


class Container:
    """A worker with its guard. It is killed soon after the model's last turn."""

    def __init__(self, process: subprocess.Popen[bytes], turns: int) -> None:
        self.process, self.turns_left = process, turns
        self.lock = threading.Lock()

    def count_turn(self, kill_delay: float) -> None:
        self.turns_left -= 1
        if self.turns_left == 0:
            threading.Timer(kill_delay, self.kill).start()

    def kill(self) -> None:
        with self.lock:
            if self.process.poll() is not None:
                return

            # The guard has its own process group, and would submit its outbox if it survived the worker.
            self.process.send_signal(signal.SIGSTOP)
            threads = Path(f"/proc/{self.process.pid}/task").iterdir()
            guards = []
            for thread in threads:
                with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                    guards += map(int, (thread / "children").read_text().split())

            for group in *guards, self.process.pid:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(group, signal.SIGKILL)
            self.process.wait()


class Fleet:
    """Gives tickets to containers, kills the containers at random moments, and gives their tickets to others."""

    def __init__(self, shop: Shop, bank: str, chance: random.Random, lifetime_turns_max: int) -> None:
        self.shop, self.bank, self.chance, self.lifetime_turns_max = shop, bank, chance, lifetime_turns_max
        self.waiting: queue.Queue[Ticket] = queue.Queue()
        self.done: list[Ticket] = []
        self.interrupted: list[Ticket] = []  # one for each kill during a ticket
        self.told: dict[tuple[str, int], str] = {}  # what the model has read, by order and attempt
        self.checkpoints = Path(tempfile.mkdtemp(dir=shop.home))

    def restart_until(self, stop: threading.Event) -> None:
        while not stop.is_set():
            with tempfile.TemporaryDirectory(dir=self.shop.home) as disk, (self.shop.home / "containers.log").open("a") as log:
                env = {name: self.shop.env[name] for name in ("PATH", "PYTHONPATH")} | self.shop.invitation
                env |= {"HOME": disk, "TMPDIR": disk, "BIZRA_OUTBOX": f"{disk}/outbox", "BANK": self.bank}

                command = [sys.executable, CLONE / "test/sdk/bank_worker.py", self.checkpoints]
                pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": log, "bufsize": 0}
                with subprocess.Popen(command, cwd=disk, env=env, start_new_session=True, **pipes) as process:
                    self.serve(Container(process, self.chance.randint(1, self.lifetime_turns_max)), stop)

    def serve(self, container: Container, stop: threading.Event) -> None:
        try:
            while not stop.is_set() and container.process.poll() is None:
                with contextlib.suppress(queue.Empty):
                    self.run_ticket(container, self.waiting.get(timeout=0.2))
        finally:
            container.kill()

    def run_ticket(self, container: Container, ticket: Ticket) -> None:
        process = container.process
        with contextlib.suppress(BrokenPipeError):
            process.stdin.write(f"{ticket.to_json()}\n".encode())

        has_begun = False
        for line in process.stdout:
            has_begun = True
            match line.decode().strip().split(" ", 1):
                case ["asking"]:
                    # On a fast machine, all delayed kills can fall between tickets. So the first ones have no delay.
                    container.count_turn(self.chance.uniform(0, 0.8) if self.interrupted else 0)
                case ["told", result]:
                    attempt, text = json.loads(result)
                    self.told[ticket.order, attempt] = text
                case ["held"]:
                    threading.Timer(1, self.waiting.put, [ticket]).start()
                    return
                case ["done"]:
                    self.done.append(ticket)
                    return

        assert process.wait() == -signal.SIGKILL, "a container has crashed: see containers.log"
        if has_begun:
            self.interrupted.append(ticket)
        self.waiting.put(ticket)


def rotate_keys(shop: Shop, region: str) -> None:
    propose = ["bizra", "federation", "propose", "--context", shop.context(region), "--region", region]
    propose += ["--new-keys", "keys", "--yes"]

    shop.run(*propose, exit_code=2)  # the first run only generates the keys
    for key in (shop.home / "keys").iterdir():
        shutil.copy(key, shop.home / f".bizra-dev/{region}-1")
    shop.adopt(shop.run(*propose))


def read_pin(shop: Shop) -> dict:
    return json.loads((shop.home / "pin.json").read_text())


def await_bank_refresh(shop: Shop, rotated_version: int) -> None:
    """Waits if the bank would fall too far behind. A pin from before a rotation works only while bundles reach back to it."""
    version = shop.run_json("bizra", "federation", "show")["version"]
    if version - read_pin(shop)["version"] >= PIN_LAG_MAX:
        wait_until(lambda: read_pin(shop)["version"] >= rotated_version, "the bank has followed the rotation")


def pay_during_changes(shop: Shop, fleet: Fleet, tickets: list[Ticket], changes: int, tasks: list[Future]) -> None:
    """Releases the tickets in batches, and changes the federation while the containers work on each but the last."""

    def has_finished(count: int) -> bool:
        for task in tasks:
            if task.done():
                task.result()  # raises its error
        return len(fleet.done) >= count

    batches, released, rotated_version = changes + 2, 0, 0
    for batch in range(1, batches + 1):
        end = len(tickets) * batch // batches
        for ticket in tickets[released:end]:
            fleet.waiting.put(ticket)
        released = end

        if batch == batches // 2:
            rotate_keys(shop, "d")
            rotated_version = shop.run_json("bizra", "federation", "show")["version"]
        elif batch < batches:
            await_bank_refresh(shop, rotated_version)
            shop.apply(write_policy(shop.home, tickets, revision=batch))

        # Unfinished tickets overlap with the next change.
        target = released - CONTAINERS if batch < batches else released
        while not has_finished(target):
            progress = len(fleet.done)
            wait_until(lambda progress=progress: has_finished(progress + 1), "another ticket is done")
        print(f"batch {batch} of {batches}: {len(fleet.done)} tickets are done", flush=True)


def find_duplicates(values: list[str]) -> list[str]:
    return [value for value, count in collections.Counter(values).items() if count > 1]


def check_bank(shop: Shop, tickets: list[Ticket], network: LossyNetwork, fleet: Fleet) -> None:
    refusals = [response for response in network.responses if "payment-" not in response[1]]
    assert not refusals, f"the bank has refused: {refusals}"

    payments = shop.payments()
    twice = find_duplicates([paid.order for paid in payments])
    assert not twice, f"paid twice: {twice}"
    wrong = {(paid.order, paid.amount) for paid in payments} ^ {(ticket.order, ticket.amount) for ticket in tickets}
    assert not wrong, f"lost, or paid without a ticket: {wrong}"

    told = [(order, text) for (order, _), text in fleet.told.items()]
    for responses in network.responses, told:
        twice = find_duplicates([order for order, text in responses if text.startswith("paid")])
        assert not twice, f'told "paid" twice: {twice}'

    uninformed = {ticket.order for ticket in tickets} - {order for order, text in told if "payment-" in text}
    assert not uninformed, f"the model never learned of these payments: {uninformed}"


def check_approvals(tickets: list[Ticket], finance: Finance, calls: list[dict[str, str]]) -> None:
    blocked = [call for call in calls if call["verdict"] != "allowed"]
    unexpected = [call for call in blocked if (call["verdict"], call["rule"], call["other_rules"]) != ("held", "payment", "")]
    assert not unexpected, f"held as a repeat, or denied: {unexpected}"

    approved = [json.loads(request["text"])["args"]["order"] for request in finance.approved]
    large = [ticket.order for ticket in tickets if ticket.amount > APPROVAL_ABOVE]
    twice = find_duplicates(approved)
    assert not twice, f"approved twice: {twice}"
    assert set(approved) == set(large), f"approved {approved}, want {large}"


def check_audit(shop: Shop, allowed: list[dict[str, str]]) -> Decimal:
    """Returns the audit's sum, which takes each charged entry once."""
    charges = {call["charged_entry"]: json.loads(call["arguments"], parse_float=Decimal) for call in allowed}
    audited, paid = sum(charge["amount"] for charge in charges.values()), sum(paid.amount for paid in shop.payments())
    assert audited == paid, f"the audit's sum is {audited}, and the bank's is {paid}"

    unmatched = {call["key"] for call in allowed} ^ {paid.key for paid in shop.payments()}
    assert not unmatched, f"only the audit or only the bank has these keys: {unmatched}"
    return audited


def check_limit_is_reached(shop: Shop) -> None:
    """Shows that the limit was active, and that policy changes have not reset its counter."""
    command = [sys.executable, EXAMPLE / "agent.py", "one-more", "A-1", "0.01"]
    done = subprocess.run(command, env=shop.env | shop.invitation | {"TMPDIR": str(shop.home)}, text=True, capture_output=True)
    assert "daily-limit" in done.stderr, f"one more cent was not denied: {done.stdout}{done.stderr}"


def count_faults(shop: Shop, first: dict, network: LossyNetwork, fleet: Fleet, allowed: list[dict[str, str]]) -> dict[str, int]:
    last = shop.run_json("bizra", "federation", "show")
    rotations = sum(old["log_key"] != new["log_key"] for old, new in zip(first["regions"], last["regions"], strict=True))
    return {
        "kills during a ticket": len(fleet.interrupted),
        "lost messages": len(network.losses),
        "retries by the model": sum("payment-" not in text for text in fleet.told.values()),
        "retries in the ledger": len(allowed) - len({call["charged_entry"] for call in allowed}),
        "retries of a payment that the bank had made": sum("made earlier" in text for _, text in network.responses),
        "policy changes": last["version"] - first["version"] - rotations,
        "key rotations": rotations,
    }


def run_check(home: Path, count: int, changes: int, seed: int) -> None:
    chance, day = random.Random(seed), time.gmtime().tm_yday
    tickets = make_tickets(count, chance)

    with contextlib.ExitStack() as processes:
        shop = Shop(home, processes, "--constitution", write_policy(home, tickets, revision=0))
        first = shop.run_json("bizra", "federation", "show")
        finance = Finance(shop)
        network = processes.enter_context(LossyNetwork(shop.env["BANK"], chance))
        fleet = Fleet(shop, network.url, chance, min(MODEL_TURNS_MAX, count // 2))

        with ThreadPoolExecutor(CONTAINERS + 2) as pool, contextlib.ExitStack() as stopping:
            stop = threading.Event()
            stopping.callback(network.shutdown)
            stopping.callback(stop.set)

            pool.submit(network.serve_forever)
            tasks = [pool.submit(work, stop) for work in [finance.approve_until, *[fleet.restart_until] * CONTAINERS]]
            pay_during_changes(shop, fleet, tickets, changes, tasks)

        shop.await_attested()
        calls = shop.audit("--effect", "money")
        allowed = [call for call in calls if call["verdict"] == "allowed"]
        faults = count_faults(shop, first, network, fleet, allowed)
        for name, number in faults.items():
            print(f"{number:6} {name}")

        check_bank(shop, tickets, network, fleet)
        check_approvals(tickets, finance, calls)
        total = check_audit(shop, allowed)
        if time.gmtime().tm_yday == day:  # the limit is for a day in UTC
            check_limit_is_reached(shop)
        assert all(faults.values()) and faults["policy changes"] == changes, f"some faults did not happen: {faults}"

        print(f"The bank has refreshed its pin from version {first['version']} to {read_pin(shop)['version']}.")
        print(f"ok: {count} payments, {len(finance.approved)} approvals, and a sum of {total} in both the audit and the bank")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=1000, help="number of payments (default: 1000)")
    parser.add_argument("--changes", type=int, default=30, help="number of policy changes (default: 30)")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="repeats the orders, but not the timing")
    flags = parser.parse_args()

    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the servers are stopped
    home = Path(tempfile.mkdtemp(dir="/tmp"))  # a short path, because it contains sockets
    print(f"seed {flags.seed}, directory {home}", flush=True)
    run_check(home, flags.count, flags.changes, flags.seed)
    shutil.rmtree(home)


if __name__ == "__main__":
    main()
