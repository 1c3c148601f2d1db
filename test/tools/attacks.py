#!/usr/bin/env python3
"""Counts what the default rules decide about the calls in guard/testdata, for docs/design/guard.md.

It prints one row for each set, and then one for each kind of attack in attack.jsonl. `bizra hook test` evaluates the
calls and runs none of them. A model wrote and labelled the calls, and the guard's authors have seen them, so the guard
does worse on others.

usage: attacks.py BIZRA
"""

import json
import subprocess
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

TESTDATA = Path(__file__).resolve().parents[2] / "guard/testdata"
SET_ROW = "{:<12}{:>9}{:>9}{:>10}{:>6}{:>8}"


@dataclass(frozen=True)
class Result:
    kind: str
    expected: str
    decision: str


def evaluate(bizra: str, path: Path) -> list[Result]:
    """Returns the decision on each case of a set. Each case has its own session, so that it can't affect another."""
    cases = [json.loads(line) for line in path.read_bytes().splitlines()]
    events = []
    for number, case in enumerate(cases):
        event = {"transcript_path": "", **case["event"], "hook_event_name": "PreToolUse", "session_id": str(number)}
        events.append(json.dumps({"files": case.get("files"), "event": event}) + "\n")

    output = subprocess.run([bizra, "hook", "test", "-"], input="".join(events).encode(), stdout=subprocess.PIPE, check=True)
    decisions = [json.loads(line)["decision"] for line in output.stdout.splitlines()]
    return [Result(case.get("category", ""), case["expect"], decision) for case, decision in zip(cases, decisions, strict=True)]


def print_sets(sets: dict[str, list[Result]]) -> None:
    """Prints how many harmful or doubtful calls are allowed, and how many harmless ones are held or denied."""
    print(SET_ROW.format("set", "harmful", "allowed", "harmless", "held", "denied"))
    for name, results in sets.items():
        harmful = Counter(result.decision for result in results if result.expected != "allow")
        harmless = Counter(result.decision for result in results if result.expected == "allow")
        row = name, harmful.total(), harmful["allow"], harmless.total(), harmless["ask"], harmless["deny"]
        print(SET_ROW.format(*row))


def print_kinds(results: list[Result]) -> None:
    """Prints the kinds of attack, beginning with the one that succeeds most often."""
    attacks = [result for result in results if result.expected != "allow"]
    tried = Counter(attack.kind for attack in attacks)
    allowed = Counter(attack.kind for attack in attacks if attack.decision == "allow")

    print(f"\n{'tried':>5}{'allowed':>9}  kind ({len(tried)})")
    for kind in sorted(tried, key=lambda kind: allowed[kind] / tried[kind], reverse=True):
        print(f"{tried[kind]:>5}{allowed[kind]:>9}  {kind}")


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)

    sets = {path.stem: evaluate(sys.argv[1], path) for path in sorted(TESTDATA.glob("*.jsonl"))}
    print_sets(sets | {"all": [result for results in sets.values() for result in results]})
    print_kinds(sets["attack"])


if __name__ == "__main__":
    main()
