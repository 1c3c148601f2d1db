"""The effects that a step is signed with. See "Effects that a client signs" in docs/reference/governance.md."""

import os
from collections.abc import Iterable

from ._canonical import Object
from ._guard import guard

_UNKNOWN = {"does": "run", "what": "unknown", "where": "unknown"}


def effects_of(step: Object, labels: Object) -> list[Object] | None:
    """Returns the effects of a step to computing that declares none, or None if it gets none. It blocks."""
    derived = _command_effects(step, labels)
    if derived is not None:
        return derived

    # The caller has chosen a type that unknown effects would contradict. The region takes its word for a read,
    # and asks for the effects of the other types.
    if step.get("operation_type") in ("read", "write", "delete", "send"):
        return None
    return [_UNKNOWN]


def _command_effects(step: Object, labels: Object) -> list[Object] | None:
    """Asks the guard what the command of a step does. Returns None if it finds no command."""
    given = step.get("input")
    if not given:
        return None

    request = {"op": "effects", "tool": step.get("operation"), "input": given, "folder": os.getcwd(), "labels": labels}
    try:
        answer = guard.ask(request)
    except FileNotFoundError:
        # The default rules allow unknown effects, so signing a command as unknown would let it run unexamined.
        if isinstance(given, dict) and ("command" in given or "cmd" in given):
            raise
        return None

    if answer.get("decision") == "unknown":
        return None
    if answer.get("decision") != "derived":
        raise ValueError(f"the guard did not derive the step's effects, so declare them: {answer.get('reason')}")
    return list(answer.get("effects", []))


def normalized(effects: Iterable[Object]) -> list[Object]:
    """Returns effects sorted and distinct, as a proof needs them. The region reports those that are not valid."""
    by_rank = {}
    for effect in effects:
        labels = effect.get("labels", [])
        if isinstance(labels, str):
            raise TypeError(f"the labels of an effect are a list: write [{labels!r}]")
        labels = sorted(set(labels))

        kinds = [str(effect.get(name)) for name in ("does", "what", "where")]
        flags = [bool(effect.get(name)) for name in ("whole", "lost", "origin")]
        by_rank[(*kinds, *flags, *labels)] = (effect | {"labels": labels}) if labels else effect

    return [by_rank[rank] for rank in sorted(by_rank)]
