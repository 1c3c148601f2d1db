"""Plays the game of 24 with `think`: which sums, differences, products and quotients of four numbers give 24?

A thought combines two of the numbers that are left. Start `bizra dev` first, and pass its URL as --node.
With --model NAME, a model chooses the steps, through the gateway in OPENAI_BASE_URL and OPENAI_API_KEY.
"""

import argparse
import json
import os
import sys
from dataclasses import dataclass, field, replace
from fractions import Fraction
from itertools import permutations
from urllib.request import Request, urlopen

from bizra.client import Client, Key
from bizra.thoughts import think


@dataclass(frozen=True)
class Thought:
    """Two thoughts are equal if they leave the same numbers."""

    left: tuple[Fraction, ...]
    steps: tuple[str, ...] = field(default=(), compare=False)
    source: str = field(default="a guess", compare=False)


def successors(thought: Thought) -> list[Thought]:
    found = []
    for a, b, *rest in permutations(thought.left):
        results = {"+": a + b, "*": a * b, "-": a - b} | ({"÷": a / b} if b else {})
        for sign, c in results.items():
            if c >= 0:
                found.append(Thought(tuple(sorted([c, *rest])), (*thought.steps, f"{a} {sign} {b} = {c}")))
    return list(dict.fromkeys(found))


def check(thought: Thought) -> float:
    """Only 24 itself scores enough to end the search."""
    if len(thought.left) == 1:
        return float(thought.left[0] == 24)
    if len(thought.left) == 2:
        return 0.9 * max(map(check, successors(thought)))

    # This guess is often wrong: whole numbers that divide 24 are promising.
    divisors = sum(n > 1 and n.denominator == 1 and 24 % n == 0 for n in thought.left)
    return 0.5 + 0.1 * divisors


def ask(model: str, parent: Thought, options: list[Thought]) -> Thought:
    """Lets a model choose. The thought names the gateway's record of that answer."""
    steps = [option.steps[-1] for option in options]
    schema = {"type": "object", "properties": {"step": {"enum": steps}}, "required": ["step"], "additionalProperties": False}
    prompt = f"Make 24 from {', '.join(map(str, parent.left))}. Choose the best next step: {'; '.join(steps)}"
    form = {"type": "json_schema", "json_schema": {"name": "thought", "strict": True, "schema": schema}}
    body = {"model": model, "messages": [{"role": "user", "content": prompt}], "response_format": form, "max_tokens": 100}
    headers = {"Authorization": "Bearer " + os.environ["OPENAI_API_KEY"], "Content-Type": "application/json"}

    with urlopen(Request(os.environ["OPENAI_BASE_URL"] + "/chat/completions", json.dumps(body).encode(), headers)) as answer:
        step = json.loads(json.load(answer)["choices"][0]["message"]["content"])["step"]
        return replace(options[steps.index(step)], source=f"model call {answer.headers['Bizra-Proof']}")


def play(client: Client, node: str, numbers: list[int], model: str | None) -> bool:
    tried = set[tuple[Thought, Thought]]()

    def propose(parent: Thought | None) -> Thought | None:
        parent = parent or Thought(tuple(map(Fraction, numbers)))
        options = [option for option in successors(parent) if check(option) > 0 and (parent, option) not in tried]
        if not options:
            return None

        thought = ask(model, parent, options) if model else max(options, key=check)
        tried.add((parent, thought))
        return thought

    start = client.step(client.open(), "active", "make 24 from four numbers", input={"numbers": numbers})
    print(f"The graph: {node}/sessions/{start.session}")

    best = think(client, start, propose, check=check, width=3, iterations=9, describe=lambda t: f"{t.steps[-1]}, from {t.source}")
    print(best)
    if best.converged and best.thought:
        print(", ".join(best.thought.steps))
    return best.converged


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--numbers", nargs=4, type=int, default=[3, 5, 9, 10])
    parser.add_argument("--node", required=True, help="URL of a node, such as one that `bizra dev` prints")
    parser.add_argument("--model", help="ask this model, through the gateway in $OPENAI_BASE_URL with $OPENAI_API_KEY")
    args = parser.parse_args()
    with Client(Key(), args.node) as client:
        sys.exit(0 if play(client, args.node, args.numbers, args.model) else 1)
