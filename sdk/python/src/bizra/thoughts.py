"""Samples thoughts until one passes a check or enough of them agree, and records the search as a session graph.

"Converged" does not mean "correct": a model can repeat a wrong answer, and a check can miss an error.
The region records the scores as the agent's claims. It sees a thought only if the caller describes it.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from math import comb
from typing import Any

from .client import Client, Error, Receipt

__all__ = ["Conclusion", "think"]

_IHSAN_MIN = 0.95
_THOUGHTS_MAX = 63  # a session has at most 64 tips, and the start is one


@dataclass(frozen=True)
class Conclusion[T]:
    """The result of a search. Truthy only if the search converged."""

    thought: T | None  # the best one, or None if none had an answer
    converged: bool
    ihsan: float  # 0 to 1
    thoughts: int  # calls of `propose`
    votes: int  # thoughts that were equal to the best one, including itself
    tip: Receipt  # replaces `start`: committed if the search converged, or else suspended

    def __bool__(self) -> bool:
        return self.converged

    def __str__(self) -> str:
        return _summary(self.converged, self.thoughts, self.ihsan)


def think[T](
    client: Client,
    start: Receipt,
    propose: Callable[[T | None], T | None],
    *,
    check: Callable[[T], float] | None = None,
    key: Callable[[T], object] | None = None,
    describe: Callable[[T], str] | None = None,
    width: int = 2,
    iterations: int = 6,
    **data: Any,
) -> Conclusion[T]:
    """Calls `propose` until Ihsan reaches 0.95, at most `width` times per iteration. Pass either `check` or `key`.

    Each thought is recorded as a call to the `think` tool. The search stops early if the session's budget runs out.
    `propose` receives the thought to extend, which it must not modify, or None to start over. It returns None at a dead end.
    `check` scores a thought from 0 to 1. The best thoughts above 0 are extended, and Ihsan is the best score.
    `key` returns a thought's answer, or None. Thoughts are sampled independently, and Ihsan grows with the top answer's lead.
    `describe` returns a short description of a thought, which is visible to the region's readers.
    `data` sets additional fields on each call, such as `effects`.

    Exceptions from these functions and the client propagate. If one interrupts the search, `start` is still a tip.
    """
    if not isinstance(client, Client):
        raise TypeError("think requires a Client: in async code, pass one to asyncio.to_thread(think, ...)")
    if (check is None) == (key is None):
        raise ValueError("pass either check, which scores a thought, or key, which returns its answer")
    if width < 1 or iterations < 1 or width * iterations > _THOUGHTS_MAX:
        raise ValueError(f"width and iterations must be at least 1, and their product at most {_THOUGHTS_MAX}")
    if start.state in ("computing", "terminated"):
        raise ValueError(f"a thought cannot follow a step that is {start.state}: start from an active or validated one")

    search = _Search(client, start, propose, check, key, describe, data)
    try:
        search.run(width, iterations)
    except BaseException:
        # A session has at most 64 tips, so a retry needs the room. The first error is the one to report.
        with suppress(Error):
            search.abandon()
        raise
    return search.conclude()


def _confidence(votes: int, rival_votes: int) -> float:
    """Returns the chance that a model gives one answer more often than its rival, from a uniform prior."""
    n = votes + rival_votes + 1
    return sum(comb(n, k) for k in range(votes + 1)) / (1 << n)


def _summary(converged: bool, thoughts: int, ihsan: float) -> str:
    outcome = "converged" if converged else "did not converge"
    noun = "thought" if thoughts == 1 else "thoughts"
    shown = ihsan if converged else min(ihsan, _IHSAN_MIN - 0.01)  # 0.949 must not look like enough
    return f"{outcome} after {thoughts} {noun}, ihsan {shown:.2f}"


@dataclass(eq=False)
class _Candidate[T]:
    """A thought, and the equal ones that were merged with it."""

    thought: T
    answer: object  # what equal thoughts share
    score: float
    tip: Receipt
    votes: int = 1
    dead_end: bool = False


@dataclass
class _Search[T]:
    client: Client
    start: Receipt
    propose: Callable[[T | None], T | None]
    check: Callable[[T], float] | None
    key: Callable[[T], object] | None
    describe: Callable[[T], str] | None
    data: dict[str, Any]

    candidates: list[_Candidate[T]] = field(default_factory=list)
    thoughts: int = 0
    calls_left: int = 0  # in the session's budget, after the latest thought
    unfinished: Receipt | None = None  # the tip of the thought in progress

    def run(self, width: int, iterations: int) -> None:
        for parent in self.parents(width, iterations):
            self.draw(parent)
            if any(candidate.score >= _IHSAN_MIN for candidate in self.candidates):
                return

            # The last call is kept for the conclusion.
            if self.calls_left <= 1:
                return

    def parents(self, width: int, iterations: int) -> Iterator[_Candidate[T] | None]:
        """Yields what each thought extends: `width` parents in each iteration."""
        for _ in range(iterations):
            # Votes must be independent, so only checked thoughts are extended. The newest wins a tie, to cross a plateau.
            promising = [c for c in reversed(self.candidates) if self.check and c.score > 0 and not c.dead_end]
            best = sorted(promising, key=lambda c: -c.score)[:width]
            yield from best
            yield from [None] * (width - len(best))

    def draw(self, parent: _Candidate[T] | None) -> None:
        """Asks for one thought on a branch of its own, once the region has allowed that."""
        self.thoughts += 1
        name = f"thought-{self.thoughts}"
        self.unfinished = self.client.branch(parent.tip if parent else self.start, name)
        data: dict[str, Any] = {"input": {}} | self.data  # an unattended agent must send an input
        self.unfinished = self.client.call(self.unfinished, "think", description=f"propose {name}", **data)
        self.calls_left = self.unfinished.budget["limit"] - self.unfinished.budget["calls"]

        thought = self.propose(parent.thought if parent else None)
        answer = self.key(thought) if self.key and thought is not None else thought
        if thought is not None and answer is not None:
            self.add(self.unfinished, thought, answer)
        else:
            self.unfinished = self.client.step(self.unfinished, "validated", "no answer", observation=0)
            self.end(self.unfinished, "a dead end")
            if parent:
                parent.dead_end = True
        self.unfinished = None

    def add(self, tip: Receipt, thought: T, answer: object) -> None:
        """Records a thought's score, and merges it with an equal thought."""
        equal = next((c for c in self.candidates if c.answer == answer), None)
        score = self.score(thought, equal)
        description = (self.describe and self.describe(thought)) or f"score {score:.3f}"
        self.unfinished = self.client.step(tip, "validated", description, observation=score)

        if equal:
            equal.tip = self.client.merge(self.unfinished, equal.tip)
            equal.votes += 1
        else:
            self.candidates.append(_Candidate(thought, answer, score, self.unfinished))

        # A vote for one answer changes the lead of every other.
        if self.key:
            for candidate in self.candidates:
                candidate.score = _confidence(candidate.votes, self.rival_votes(candidate))

    def score(self, thought: T, equal: _Candidate[T] | None) -> float:
        if not self.check:
            return _confidence(equal.votes + 1 if equal else 1, self.rival_votes(equal))

        # A thought is checked once. Otherwise repeating it would get it past a flaky check.
        if equal:
            return equal.score

        score = self.check(thought)
        if score is None or not 0 <= score <= 1:
            raise ValueError(f"check returned {score!r}: it must return a number from 0 to 1")
        return float(score)

    def rival_votes(self, candidate: _Candidate[T] | None) -> int:
        return max((c.votes for c in self.candidates if c is not candidate), default=0)

    def conclude(self) -> Conclusion[T]:
        """Ends every branch but the best, and commits or suspends that one."""
        best = max(self.candidates, key=lambda c: c.score, default=None)
        thought, ihsan, votes, tip = (best.thought, best.score, best.votes, best.tip) if best else (None, 0.0, 0, self.start)
        converged = ihsan >= _IHSAN_MIN
        summary = _summary(converged, self.thoughts, ihsan)

        for candidate in self.candidates:
            if candidate is not best:
                self.end(candidate.tip, "another thought was chosen")
        if best:
            self.end(self.start, summary)

        # The conclusion is a call of its own, so that it has a row on the session's page.
        if self.calls_left:
            tip = self.client.call(tip, "think", description=summary)
            tip = self.client.step(tip, "validated", "the Ihsan of the search", observation=ihsan)
        tip = self.client.step(tip, "committed" if converged else "suspended", summary)
        return Conclusion(thought, converged, ihsan, self.thoughts, votes, tip)

    def abandon(self) -> None:
        """Ends every branch. The error's text is not recorded, because it may quote a prompt."""
        for candidate in self.candidates:
            self.end(candidate.tip, "the search was interrupted")

        tip = self.unfinished
        if tip and tip.state == "computing":
            tip = self.client.step(tip, "failed", "the thought raised an exception", observation=0)
        if tip:
            self.end(tip, "the search was interrupted")

    def end(self, tip: Receipt, why: str) -> None:
        self.client.step(tip, "terminated", why)
