"""Pays through examples/bank in a development federation. `make check-payments` makes the long run."""

import contextlib
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from bank_shop import EXAMPLE, Shop, wait_until
from check_payments import run_check

ORDER = "pi_3Nv0FGQ9RKHgCVdK1a2B3c4D"
PAID, PAID_EARLIER = "paid as payment-1", "payment-1 was made earlier. This call paid nothing more."


@pytest.fixture
def home() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:  # short, for its sockets
        yield Path(directory)


@pytest.fixture
def shop(home: Path) -> Iterator[Shop]:
    with contextlib.ExitStack() as processes:
        yield Shop(home, processes)


def refund(shop: Shop, ticket: str) -> str:
    return shop.run(sys.executable, EXAMPLE / "agent.py", ticket, ORDER, "90", **shop.invitation, TMPDIR=str(shop.home)).strip()


def approve(shop: Shop, approval: str) -> str:
    """Returns all that the approver reads."""
    command = ["bizra", "approve", approval, "--reason", "for jane.doe"]
    return subprocess.check_output(command, cwd=shop.home, env=shop.env, text=True, stderr=subprocess.STDOUT)


def test_the_example_retries_without_a_person_as_its_readme_says(shop: Shop) -> None:
    shop.apply(EXAMPLE / "policy.yaml")

    held = refund(shop, "ticket-7")
    assert "held by the rule payment" in held
    approve(shop, held.split()[-1])
    assert [refund(shop, "ticket-7") for _ in range(2)] == [PAID, PAID_EARLIER]

    readme = (EXAMPLE.parent / "README.md").read_text()
    assert PAID in readme and PAID_EARLIER in readme


def test_the_example_pays_an_approved_repeat_once_and_its_conversation_can_be_erased(shop: Shop) -> None:
    for is_repeat, response in (False, PAID), (True, PAID_EARLIER):
        held = refund(shop, "ticket-7")
        assert "held by the rule payment" in held
        for _ in range(2):  # each decision has a reason to erase
            screen = approve(shop, held.split()[-1])
        assert ORDER in screen
        assert bool(re.search("^REPEAT ", screen, re.MULTILINE)) == is_repeat, screen
        assert refund(shop, "ticket-7") == response
    assert "held by the rule payment" in refund(shop, "ticket-8")

    shop.await_attested()
    [paid] = shop.payments()
    calls = shop.audit("--session", "ticket-7")
    assert [(call["verdict"], call["key"], call["output"]) for call in calls] == [
        ("held", paid.key, ""),
        ("allowed", paid.key, f'"{PAID}"'),
        ("held", paid.key, ""),
        ("allowed", paid.key, f'"{PAID_EARLIER}"'),
    ]
    assert shop.run("bizra", "log", "--session", "ticket-7").count("refund") == len(calls)

    shop.run("bizra", "ledger", "erase", "--session", "ticket-7", "--yes")
    for flag in "--session", "--agent":  # these orders would have the name in clear text
        with pytest.raises(AssertionError, match="exited with"):
            shop.run("bizra", "ledger", "erase", flag, "ticket-7", "--yes")
    shop.await_attested()
    search = "grep -rlaE 'ticket-7|jane.doe' .bizra-dev || echo is gone"
    wait_until(lambda: "is gone" in shop.run("sh", "-c", search), "no file has the erased texts")

    left = [(call["conversation"], bool(call["key"]), call["output"]) for call in shop.audit("--tool", "refund")]
    assert left[:4] == [("", False, "")] * 4 and left[4] == ("ticket-8", True, "")


def test_killed_containers_pay_once_and_all_payments_reconcile(home: Path) -> None:
    run_check(home, count=24, changes=2, seed=1)
