"""Pays through examples/bank in a development federation. BANK_PAYMENTS=1000 makes the longer run."""

import contextlib
import csv
import os
import random
import re
import signal
import sqlite3
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

CLONE = Path(__file__).resolve().parents[2]
EXAMPLE = CLONE / "examples/bank"
PAYMENTS = int(os.environ.get("BANK_PAYMENTS", "24"))


class Shop:
    """A federation, the bank, and the environment of a container."""

    def __init__(self, home: Path, processes: contextlib.ExitStack) -> None:
        self.home, self.processes = home, processes
        self.env = {"HOME": str(home), "PATH": os.environ["PATH"], "PYTHONPATH": str(CLONE / "sdk/python/src")}
        self.document = home / ".bizra-dev/federation.json"

        self.start("Press Ctrl-C", "bizra", "dev", "--voters", "1")
        self.env["BIZRA_CONTEXT"] = str(home / ".bizra-dev/contexts/a")
        self.env["BANK"] = self.start("listening", sys.executable, EXAMPLE / "bank.py", self.document, "0").split()[-1]

        invited = self.run("bizra", "invite", "agent", "--name", "shop", "--reusable")
        self.invitation = {"BIZRA_INVITATION": invited.strip().split("=")[1]}

    def start(self, ready: str, *command: str | Path) -> str:
        server = self.processes.enter_context(
            subprocess.Popen(command, cwd=self.home, env=self.env, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        )
        self.processes.callback(server.terminate)

        output = ""
        for line in server.stdout or []:
            output += line
            if ready in line:
                return output
        raise AssertionError(f"{command} ended: {output}")

    def run(self, *command: str | Path, **env: str) -> str:
        return subprocess.check_output(command, cwd=self.home, env=self.env | env, text=True)

    def apply(self, policy: Path) -> None:
        proposed = self.run("bizra", "constitution", "apply", policy, "--yes")
        for command in re.findall(r"bizra federation approve .*", proposed):
            self.run("sh", "-c", command)
        self.await_output("refunds of up to 50", "bizra", "constitution", "show")

    def await_output(self, text: str, *command: str) -> None:
        deadline = time.monotonic() + 120
        while text not in (output := self.run(*command)):
            assert time.monotonic() < deadline, f"{command} does not print {text!r}: {output}"
            time.sleep(0.2)

    def approve(self, approval: str) -> str:
        command = ["bizra", "approve", approval, "--reason", "for jane.doe"]
        return subprocess.check_output(command, cwd=self.home, env=self.env, text=True, stderr=subprocess.STDOUT)

    def audit(self, *filters: str) -> list[dict[str, str]]:
        text = self.run("bizra", "ledger", "audit", "--federation", self.document, "--calls", "--csv", *filters)
        return [row for row in csv.DictReader(text.splitlines()) if row["kind"] == "call"]

    def payments(self) -> dict[str, tuple[str, str]]:
        """Returns the order and the reference of each payment, by its key."""
        with contextlib.closing(sqlite3.connect(self.home / "bank.db")) as bank:
            return {key: (order, f"payment-{number}") for number, key, order, _ in bank.execute("SELECT * FROM payments")}

    def await_attested(self) -> None:
        self.run("bizra", "session", "step", f"s{time.time_ns()}", "--wait", "attested", "--command", "ls")


@pytest.fixture
def shop() -> Iterator[Shop]:
    with tempfile.TemporaryDirectory(dir="/tmp") as home, contextlib.ExitStack() as processes:  # short, for its sockets
        yield Shop(Path(home), processes)


def test_the_example_pays_once_and_its_conversation_can_be_erased(shop: Shop) -> None:
    def refund(ticket: str) -> str:
        return shop.run(sys.executable, EXAMPLE / "agent.py", ticket, "A-1", "90", **shop.invitation)

    for rule in "payment", "repeat":
        held = refund("ticket-7")
        assert f"held by the rule {rule}" in held
        for _ in range(2):  # each decision has a reason to erase
            screen = shop.approve(held.split()[-1])
        assert bool(re.search("^REPEAT ", screen, re.MULTILINE)) == (rule == "repeat")
        assert refund("ticket-7") == "paid as payment-1\n"
    assert "held by the rule payment" in refund("ticket-8")

    shop.await_attested()
    [key] = shop.payments()
    calls = shop.audit("--session", "ticket-7")
    assert [(call["verdict"], call["key"], call["output"]) for call in calls] == [
        ("held", key, ""),
        ("allowed", key, '"payment-1"'),
    ] * 2
    assert shop.run("bizra", "log", "--session", "ticket-7").count("refund") == len(calls)

    shop.run("bizra", "ledger", "erase", "--session", "ticket-7", "--yes")
    for flag in "--session", "--agent":  # these orders would have the name in clear text
        with pytest.raises(subprocess.CalledProcessError):
            shop.run("bizra", "ledger", "erase", flag, "ticket-7", "--yes")
    shop.await_attested()
    shop.await_output("is gone", "sh", "-c", "grep -rlaE 'ticket-7|jane.doe' .bizra-dev || echo is gone")

    left = [(call["conversation"], bool(call["key"]), call["output"]) for call in shop.audit("--tool", "refund")]
    assert left[:4] == [("", False, "")] * 4 and left[4] == ("ticket-8", True, "")


def run_containers(shop: Shop, tickets: list[str], chance: random.Random) -> tuple[int, int]:
    """Starts containers until all tickets are done, and kills most. Returns the numbers of kills and of held repeats."""
    kills = repeats = 0
    attempted = set()
    while tickets:
        with tempfile.TemporaryDirectory(dir="/tmp") as disk:
            command = [sys.executable, CLONE / "test/sdk/bank_worker.py", shop.home, *tickets]
            env = shop.env | shop.invitation | {"HOME": disk, "TMPDIR": disk}
            worker = subprocess.Popen(command, cwd=disk, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
            payments_left, held = chance.randint(2, 10), []

            for line in worker.stdout or []:
                event, ticket, *approval = line.decode().split()
                held += approval
                assert event != "asking" or ticket not in attempted, f"the checkpointer has lost the call of {ticket}"
                if event == "paying":
                    attempted.add(ticket)
                if event == "done":
                    tickets.remove(ticket)
                if event != "paying" or payments_left == 0:
                    continue

                # The first kill is always before the payment. Others also hit the result and the next ticket.
                payments_left -= 1
                if worker.stdin and (payments_left or kills):
                    worker.stdin.write(b"\n")
                if payments_left == 0:
                    time.sleep(chance.choice([0, 0.01, 0.03, 0.1]))
                    kill_container(worker)
                    kills += 1

            assert worker.wait() in (0, -signal.SIGKILL)
            for approval_id in held:
                shop.approve(approval_id)
            repeats += len(held)
    return kills, repeats


def kill_container(worker: subprocess.Popen[bytes]) -> None:
    """Kills the guard too, which would otherwise submit its outbox."""
    guards = [pid for path in Path(f"/proc/{worker.pid}/task").glob("*/children") for pid in path.read_text().split()]
    worker.send_signal(signal.SIGSTOP)
    for pid in guards:
        with contextlib.suppress(ProcessLookupError):
            os.kill(int(pid), signal.SIGKILL)
    worker.kill()


def test_killed_containers_pay_once_and_all_payments_reconcile(shop: Shop) -> None:
    shop.apply(EXAMPLE / "policy.yaml")

    tickets = [f"ticket-{number}" for number in range(PAYMENTS)]
    with ThreadPoolExecutor() as pool:
        counts = list(pool.map(lambda i: run_containers(shop, tickets[i::2], random.Random(i)), range(2)))
    kills, repeats = map(sum, zip(*counts, strict=True))
    print(f"{PAYMENTS} payments, {kills} kills, {repeats} held repeats")
    assert kills and repeats

    payments = shop.payments()
    assert sorted(order for order, _ in payments.values()) == sorted(tickets)

    shop.await_attested()
    allowed = shop.audit("--tool", "refund", "--verdict", "allowed")
    assert {call["key"]: call["conversation"] for call in allowed} == {key: order for key, (order, _) in payments.items()}
    assert all(call["output"] in ("", f'"{payments[call["key"]][1]}"') for call in allowed)

    # Only one attempt of each payment ran without a person's approval.
    assert sorted(call["key"] for call in allowed if not call["approver"]) == sorted(payments)
