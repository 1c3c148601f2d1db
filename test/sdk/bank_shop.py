"""A development federation with examples/bank, for test_bank.py and check_payments.py."""

import contextlib
import csv
import functools
import json
import os
import re
import sqlite3
import subprocess
import sys
import time
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple

CLONE = Path(__file__).resolve().parents[2]
EXAMPLE = CLONE / "examples/bank"
PATIENCE_SECONDS = 180


class Paid(NamedTuple):
    """A row of the bank's database."""

    reference: str
    key: str
    order: str
    amount: Decimal


def wait_until(condition: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.5)


class Shop:
    """Four regions, the bank, and an invitation for containers. `home` must be a short path, because it contains sockets."""

    def __init__(self, home: Path, processes: contextlib.ExitStack, *dev_flags: str | Path) -> None:
        self.home, self.processes = home, processes
        self.env = {"HOME": str(home), "PATH": os.environ["PATH"], "PYTHONPATH": str(CLONE / "sdk/python/src")}
        self.document = home / ".bizra-dev/federation.json"

        self.start("dev", "Press Ctrl-C", "bizra", "dev", "--voters", "1", *dev_flags)
        self.env["BIZRA_CONTEXT"] = str(self.context("a"))
        self.env["BANK"] = self.start("bank", "listening", sys.executable, EXAMPLE / "bank.py", self.document, "0").split()[-1]

        invited = self.run_json("bizra", "invite", "agent", "--name", "shop", "--reusable", "--valid", "1d")
        self.invitation = {"BIZRA_INVITATION": invited["code"]}

    def context(self, region: str) -> Path:
        return self.home / ".bizra-dev/contexts" / region

    def start(self, name: str, ready: str, *command: str | Path, **env: str) -> str:
        """Starts a process, and returns the line of its output that contains `ready`."""
        log = self.home / f"{name}.log"
        with log.open("w") as output:
            process = subprocess.Popen(command, cwd=self.home, env=self.env | env, stdout=output, stderr=output)
        self.processes.enter_context(process)
        self.processes.callback(process.terminate)

        wait_until(lambda: ready in log.read_text() or process.poll() is not None, f"{name} is ready")
        assert process.poll() is None, f"{command} ended: {log.read_text()}"
        return next(line for line in log.read_text().splitlines() if ready in line)

    def run(self, *command: str | Path, exit_code: int = 0, **env: str) -> str:
        done = subprocess.run(command, cwd=self.home, env=self.env | env, text=True, capture_output=True)
        assert done.returncode == exit_code, f"{command} exited with {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout

    def run_json(self, *command: str | Path, **env: str) -> Any:
        return json.loads(self.run(*command, "--json", **env))

    def apply(self, policy: Path) -> None:
        self.adopt(self.run("bizra", "constitution", "apply", policy, "--yes"))

    def adopt(self, proposal: str) -> None:
        """Runs the commands that a proposal has printed for the other regions, and waits until all have adopted it."""
        approvals = re.findall(r"bizra federation approve (\w+) .*/contexts/(\w+)", proposal)
        for digest, region in approvals:
            self.run("bizra", "federation", "approve", digest, "--yes", "--context", self.context(region))

        def has_adopted(region: str) -> bool:
            shown = self.run("bizra", "federation", "show", "--context", self.context(region))
            return bool(re.search(rf"^digest +{digest}", shown, re.MULTILINE))

        for region in "abcd":
            wait_until(functools.partial(has_adopted, region), f"region {region} has adopted the proposal")

    def audit(self, *filters: str) -> list[dict[str, str]]:
        text = self.run("bizra", "ledger", "audit", "--federation", self.document, "--csv", *filters)
        return [row for row in csv.DictReader(text.splitlines()) if row["kind"] == "call"]

    def payments(self) -> list[Paid]:
        with contextlib.closing(sqlite3.connect(self.home / "bank.db")) as bank:
            rows = bank.execute("SELECT number, key, purchase, amount FROM payments").fetchall()
        return [Paid(f"payment-{number}", key, order, Decimal(str(amount))) for number, key, order, amount in rows]

    def await_attested(self) -> None:
        self.run("bizra", "session", "step", f"s{time.time_ns()}", "--wait", "attested", "--command", "ls")
