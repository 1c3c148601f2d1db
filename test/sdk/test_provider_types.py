"""Compares the gateway's lists of ID fields and items with the types of the official SDKs.

If a release has a new name, read what it means, and add it to provider_types.json. The tests of agent/models/dialect then check
that the gateway treats it accordingly.
"""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any, get_args, get_type_hints

import anthropic.types
import anthropic.types.beta
import openai.types.beta
import openai.types.chat
import openai.types.responses
import pytest
from typing_extensions import is_typeddict

KNOWN = json.loads((Path(__file__).resolve().parents[2] / "agent/models/dialect/testdata/provider_types.json").read_text())
REQUESTS = [
    openai.types.chat.CompletionCreateParams,
    openai.types.responses.ResponseCreateParams,
    openai.types.responses.ResponseCompactParams,
    openai.types.beta.ResponseCreateParams,
    anthropic.types.MessageCreateParams,
    anthropic.types.beta.MessageCreateParams,
]


def known(kind: str) -> set[str]:
    return {name for names in KNOWN[kind].values() for name in names}


def classes_in(annotation: Any) -> Iterator[Any]:
    """Yields the classes in a union, a list or an alias."""
    annotation = getattr(annotation, "__value__", annotation)
    if isinstance(annotation, type):
        yield annotation
    for part in get_args(annotation):
        yield from classes_in(part)


def test_id_fields_of_requests() -> None:
    names, seen, waiting = set(), set(), list(REQUESTS)
    while waiting:
        for fields in {c for c in classes_in(waiting.pop()) if is_typeddict(c)} - seen:
            seen.add(fields)
            hints = get_type_hints(fields)
            names |= hints.keys()
            waiting += hints.values()

    assert {name for name in names if name == "id" or name.endswith(("_id", "_ids"))} == known("id_fields")


@pytest.mark.parametrize(
    ("kind", "unions"),
    [
        ("items", [openai.types.responses.ResponseOutputItem, openai.types.beta.BetaResponseOutputItem]),
        ("blocks", [anthropic.types.ContentBlock, anthropic.types.beta.BetaContentBlock]),
    ],
)
def test_types_in_responses(kind: str, unions: list[Any]) -> None:
    models = [model for union in unions for model in classes_in(union)]
    assert {name for model in models for name in get_args(model.model_fields["type"].annotation)} == known(kind)
