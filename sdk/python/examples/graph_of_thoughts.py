"""Plays the game of 24 as a graph of thoughts: which sums, differences, products and quotients of four numbers give 24?

A thought combines two of the numbers. Each one has its own branch of a session, and a score. Two thoughts about different
numbers are merged, and a dead end is rolled back. Every step is a proof. sdk/python/README.md shows how to run this.
"""

import argparse
import json
import os
import sys
from fractions import Fraction
from itertools import count, permutations
from typing import NamedTuple
from urllib.request import Request, urlopen

from bizra.client import Client, Key, Receipt

WIDTH = 4  # thoughts in a round
Terms = dict[str, Fraction]  # values by their expression; spaces at its end tell equal numbers apart


class Thought(NamedTuple):
    text: str
    uses: set[str]
    makes: Terms

    def after(self, terms: Terms) -> Terms:
        return {name: value for name, value in terms.items() if name not in self.uses} | self.makes


def thoughts(terms: Terms) -> list[Thought]:
    found = []
    for (x, a), (y, b) in permutations(terms.items(), 2):
        results = ({"+": a + b, "*": a * b} if x < y else {}) | ({"-": a - b} if a >= b else {}) | ({"/": a / b} if b else {})
        found += [Thought(f"{a} {sign} {b} = {c}", {x, y}, {f"({x} {sign} {y})": c}) for sign, c in results.items()]
    return found


def score(terms: Terms) -> float:
    """A guess, which is often wrong: whole numbers that divide 24 are promising."""
    return round(0.6 + 0.4 * sum(n > 1 and n.denominator == 1 and 24 % n == 0 for n in terms.values()) / len(terms), 2)


def finish(terms: Terms) -> str | None:
    """Returns an expression for 24. At most three numbers are left, so it tries everything."""
    if len(terms) == 1:
        return next((" ".join(name[1:-1].split()).replace(" )", ")") for name, value in terms.items() if value == 24), None)
    return next(filter(None, (finish(t.after(terms)) for t in thoughts(terms))), None)


def ask(model: str, terms: Terms, options: list[Thought]) -> tuple[Thought, str]:
    """Lets a model choose. Returns its thought, and the id of the gateway's record of that answer."""
    texts = [t.text for t in options]
    schema = {"type": "object", "properties": {"step": {"enum": texts}}, "required": ["step"], "additionalProperties": False}
    prompt = f"Make 24 from {', '.join(map(str, terms.values()))}. Choose the best first step: {'; '.join(texts)}"
    form = {"type": "json_schema", "json_schema": {"name": "thought", "strict": True, "schema": schema}}
    body = {"model": model, "messages": [{"role": "user", "content": prompt}], "response_format": form, "max_tokens": 100}
    headers = {"Authorization": "Bearer " + os.environ["OPENAI_API_KEY"], "Content-Type": "application/json"}
    with urlopen(Request(os.environ["OPENAI_BASE_URL"] + "/chat/completions", json.dumps(body).encode(), headers)) as answer:
        step = json.loads(json.load(answer)["choices"][0]["message"]["content"])["step"]
        return options[texts.index(step)], answer.headers["Bizra-Proof"]


def solve(client: Client, start: Receipt, terms: Terms, model: str | None) -> str | None:
    def work(tip: Receipt, what: str, worth: float, **facts: object) -> Receipt:
        tip = client.step(tip, "computing", what, "a step in the game of 24", input=facts, operation_type="read")
        return client.step(tip, "validated", what, "the score of that step", observation=worth)

    untried, merged = sorted(thoughts(terms), key=lambda t: -score(t.after(terms))), list[Thought]()
    number = count(1)
    while untried:
        ideas = []
        for _ in range(min(WIDTH, len(untried))):
            thought, proof = ask(model, terms, untried) if model else (untried[0], "")
            untried.remove(thought)
            root = client.branch(start, f"idea-{next(number)}")
            ideas.append((thought, root, work(root, thought.text, score(thought.after(terms)), model_call=proof)))
        ideas.sort(key=lambda idea: -score(idea[0].after(terms)))
        while ideas:
            best, root, tip = ideas.pop(0)
            left = best.after(terms)
            if other := next((i for i in ideas if not i[0].uses & best.uses and best not in merged and i[0] not in merged), None):
                ideas.remove(other)
                tip, left = client.merge(tip, other[2]), other[0].after(left)
                merged += [best, other[0]]
                untried += merged[-2:]  # if they fail together, one may still succeed alone
            answer, rest = finish(left), ", ".join(map(str, left.values()))
            tip = work(tip, f"{answer} = 24" if answer else f"try {rest}", 1 if answer else 0.5)
            if answer:
                return answer
            client.step(client.rollback(tip, root, f"{rest} cannot make 24"), "terminated", "end", "this branch is a dead end")
    return None


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--numbers", nargs=4, type=int, default=[3, 5, 9, 10])
    parser.add_argument("--node", default="http://127.0.0.1:8420", help="a node of the region; the default is `bizra dev`")
    parser.add_argument("--model", help="ask this model, through the gateway in $OPENAI_BASE_URL with $OPENAI_API_KEY")
    args = parser.parse_args()
    with Client(Key(), args.node) as client:
        start = client.step(client.open(), "active", "plan", "make 24 from four numbers", input={"numbers": args.numbers})
        print(f"The graph: {args.node}/sessions/{start.session}")
        answer = solve(client, start, {str(n) + " " * i: Fraction(n) for i, n in enumerate(args.numbers)}, args.model)
    print(f"{answer} = 24") if answer else sys.exit("These numbers cannot make 24.")
