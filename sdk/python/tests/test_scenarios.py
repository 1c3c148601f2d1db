"""Runs the table of scenarios that all adapters must pass, with the real frameworks and the real guard."""

import contextlib
import dataclasses
import functools
import json
import re
import subprocess
import uuid
import zlib
from decimal import Decimal
from pathlib import Path

import drivers
import pytest
from workstation import check_proof, recorded, results

import bizra
from bizra._guard import guard

ROOT = Path(__file__).parents[3]
TABLE = json.loads((ROOT / "test/sdk/scenarios.json").read_text())
SCENARIOS = TABLE["scenarios"]

ADAPTERS = [
    pytest.param("function", drivers.function, id="decorator"),
    pytest.param("langchain", drivers.langchain, id="langchain"),
    pytest.param("langchain", functools.partial(drivers.langchain, asynchronous=True), id="langchain-async"),
    pytest.param("langgraph", functools.partial(drivers.langchain, graph=True), id="langgraph"),
    pytest.param("langgraph", functools.partial(drivers.langchain, graph=True, asynchronous=True), id="langgraph-async"),
    pytest.param("pydantic-ai", drivers.pydantic, id="pydantic-ai"),
    pytest.param("openai-agents", drivers.openai_agents, id="openai-agents"),
    pytest.param("openai-agents", functools.partial(drivers.openai_agents, streamed=True), id="openai-agents-streamed"),
    pytest.param("claude", drivers.claude_agent_sdk, id="claude-agent-sdk"),
]


class Left(Exception):
    """The application never resumes the run."""


@dataclasses.dataclass
class Step:
    """How the application continues after a pause."""

    yes: bool
    always: bool
    edited: dict | None
    restart: bool
    replay: bool


class Shop:
    """Plays the model, the tool, the approver and the application's user in one run."""

    def __init__(self, scenario, run, ran, told, proofs):
        self.tool, self.kind = scenario.get("tool", "refund"), scenario.get("kind", "pays")
        self.declared = bizra.Declaration(TABLE["does"][self.tool], repeatable=scenario.get("repeatable", False))
        self.number = Decimal if scenario.get("decimal") else int | float if scenario.get("verbatim") else float
        # Each test has its own conversations and order, because their requests are limited and their payments would repeat.
        test = f"{zlib.crc32(bytes(Path.cwd())):08x}"
        conversation = run.get("conversation", "019b7a10-0000-7000-8000-000000000001")
        self.conversation = None if scenario.get("unnamed") else test + conversation[8:]
        self.order, self.context = TABLE["order"] + test, {"user": run["user"]} if "user" in run else None
        self.turns, self.pauses = [run["calls"], run.get("then", [])], list(run.get("pauses", []))
        self.ran, self.told, self.asked = ran, told, False
        self.proofs, self.id = proofs if "keys" in scenario else None, scenario.get("id")

    def block(self, name=None):
        """Returns a session block, if the application has anything to say in one."""
        return bizra.session(name, context=self.context) if name or self.context else contextlib.nullcontext()

    def new_id(self):
        return self.id or uuid.uuid4().hex

    def arguments(self, amount):
        return {"order": self.order, "amount": amount}

    def turn(self):
        """Returns the amounts of the model's next calls."""
        return self.turns.pop(0) if self.turns else []

    def function(self, failure, interrupt=None):
        def pay(order: str, amount: self.number) -> str:
            """Pays."""
            if self.kind == "interrupts":
                interrupt()
            if self.proofs is not None:
                self.proofs.append(check_proof(self.arguments(amount)))
            self.ran.append(float(amount))
            if self.kind == "fails":
                raise failure("the bank is closed")
            return "paid"

        pay.__name__ = self.tool
        return bizra.tool(self.declared.does, repeatable=self.declared.repeatable)(pay)

    def pause(self, amount, approval):
        got = f"{'' if approval or guard.command else 'own '}{amount:g} "
        assert self.pauses and self.pauses[0].startswith(got), f"the pause is {got!r}, want {self.pauses[:1]}"
        *actions, answer = self.pauses.pop(0).removeprefix(got).split()

        if "sign" in actions or "deny" in actions:
            command = ["sign-approval", approval, *(["--deny"] if "deny" in actions else [])]
            subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        if "restart" in actions:
            guard.close()
        if "cut" in actions or "heal" in actions:
            cut_off("cut" in actions)
        if answer == "leave":
            raise Left

        edited = self.arguments(int(answer.removeprefix("edit="))) if answer.startswith("edit=") else None
        return Step(answer != "no", answer == "always", edited, "restart" in actions, "replay" in actions)


def cut_off(cut):
    """Replaces the guard by one whose region is unreachable, or undoes that."""
    script = rf's/^{{\("id":[0-9]*\),.*/{{\1,{json.dumps(TABLE["unreachable"])[1:]}/p'
    bizra.configure(command=["sed", "-un", script] if cut else [])


@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: re.sub(r"\W+", "_", scenario["name"]))
@pytest.mark.parametrize(("adapter", "drive"), ADAPTERS)
def test_scenario(adapter, drive, scenario, tmp_path, monkeypatch):
    if exception := scenario.get("except", {}).get(adapter):
        scenario = scenario | (exception.get("instead") or pytest.skip(exception["why"]))

    monkeypatch.chdir(tmp_path)  # an approval is for one directory

    ran, told, proofs = [], [], []
    for run in scenario["runs"]:
        shop = Shop(scenario, run, ran, told, proofs)
        cut_off(run.get("cut"))
        try:
            with contextlib.suppress(Left):
                drive(shop)
        finally:
            cut_off(False)
        assert shop.pauses == [], f"these pauses did not happen; the model read {told}"

    assert sorted(ran) == scenario["ran"], told
    assert [result for _, result in results()] == scenario.get("results", ["done"] * len(ran))
    assert scenario.get("told", "") in " ".join(told)
    if scenario.get("rule"):
        assert scenario["rule"] in [record.get("rule") for record in recorded()]

    first_entries = {}
    for proof in sorted(proofs):
        assert proof.earlier == first_entries.get(proof.key), proofs
        first_entries.setdefault(proof.key, proof.entry)
    assert len(first_entries) == scenario.get("keys", 0)
