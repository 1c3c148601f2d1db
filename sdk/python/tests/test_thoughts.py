"""`think`, against a real region. Run it under test/sdk/workstation."""

import json
from unittest.mock import Mock

import pytest

from bizra.client import AsyncClient, Client, Key, ProofDenied
from bizra.thoughts import think


@pytest.fixture
def client():
    with Client(Key()) as c:
        yield c


def tips(client, receipt):
    return [(tip["head"], tip["state"]) for tip in client.get(f"/v1/sessions/{receipt.session}")["tips"]]


def submissions(client):
    """Returns a function that lists what the client has submitted since."""
    send = client._send = Mock(wraps=client._send)
    return lambda: [json.loads(call.args[1]["content"]) for call in send.call_args_list if call.args[1]["content"]]


@pytest.mark.parametrize(
    ("answers", "thought", "votes", "summary"),
    [
        ("aAaA", "a", 4, "converged after 4 thoughts, ihsan 0.97"),
        ("baaaaaa", "a", 6, "converged after 7 thoughts, ihsan 0.96"),
        ("aaabcdaaa", "a", 6, "converged after 9 thoughts, ihsan 0.96"),  # only the strongest rival counts
        ("????aaaa", "a", 4, "converged after 8 thoughts, ihsan 0.97"),
        ("bbcdeaaaaaaa", "a", 7, "did not converge after 12 thoughts, ihsan 0.94"),  # 0.945
        ("aaabbbababab", "a", 6, "did not converge after 12 thoughts, ihsan 0.50"),
        ("????????????", None, 0, "did not converge after 12 thoughts, ihsan 0.00"),
    ],
)
def test_votes(client, answers, thought, votes, summary):
    propose = Mock(side_effect=answers)
    best = think(client, client.open(), propose, key=lambda text: text.lower().strip("?") or None)

    assert (best.thought, best.votes, str(best)) == (thought, votes, summary)
    assert [call.args for call in propose.call_args_list] == [(None,)] * len(answers)
    assert tips(client, best.tip) == [(best.tip.digest, "committed" if best else "suspended")]
    assert think(client, best.tip, lambda _: 0, key=int).converged  # the session goes on, and 0 is an answer


def test_the_best_thoughts_are_extended(client):
    scores = {"weak": 0.2, "wrong": 0, "good": 0.949, "fair": 0.5, "enough": 0.95}
    propose = Mock(side_effect=["weak", "wrong", "good", "fair", None, "weak", "enough"])
    check, sent = Mock(side_effect=scores.get), submissions(client)
    best = think(client, client.open(), propose, check=check)

    assert (best.thought, best.converged, best.ihsan) == ("enough", True, 0.95)
    assert [call.args[0] for call in propose.call_args_list] == [None, None, "weak", None, "good", "fair", "fair"]
    assert check.call_count == len(scores)

    payloads = [one.get("proof", one)["payload"] for one in sent()]
    observed = [p["data"]["observation"] for p in payloads if p["data"].get("to") == "validated"]
    assert observed == [0.2, 0, 0.949, 0.5, 0, 0.2, 0.95, 0.95]  # the last one is the conclusion
    assert [p["action"] for p in payloads].count("session.merge") == 1
    forks = [p["state_hash"] for p in payloads if p["action"] == "session.branch"]
    assert [forks.index(parent) for parent in forks] == [0, 0, 2, 0, 4, 5, 5]


@pytest.mark.parametrize(
    ("width", "iterations", "tier", "thoughts"), [(1, 1, "macro", 1), (1, 3, "macro", 3), (7, 9, "macro", 63), (3, 9, "nano", 6)]
)
def test_its_size_or_the_budget_ends_the_search(client, width, iterations, tier, thoughts):
    propose = Mock(side_effect=range(100))
    best = think(client, client.open(tier=tier), propose, check=lambda _: 0.9, width=width, iterations=iterations)
    assert (best.converged, propose.call_count, best.tip.state) == (False, thoughts, "suspended")


def test_the_last_call_of_a_budget_can_converge(client):
    first = think(client, client.open(tier="nano"), lambda _: None, key=str, width=1, iterations=5)
    last = think(client, first.tip, lambda _: "a", check=lambda _: 1)
    assert last.tip.state == "committed"

    with pytest.raises(ProofDenied, match="BUDGET"):
        think(client, last.tip, Mock(), key=str)


@pytest.mark.parametrize("describe", [None, str])
def test_a_thought_is_sent_only_if_described(client, describe):
    sent = submissions(client)
    think(client, client.open(), lambda _: "private", key=str, describe=describe)
    assert ("private" in str(sent())) == bool(describe)
    assert "private" not in str([one.get("proof", one) for one in sent()])


@pytest.mark.parametrize("fault", [ValueError("private"), float("nan"), 1.5, -1, None])
def test_a_search_can_be_repeated_after_an_error(client, fault):
    start, sent = client.open(), submissions(client)
    with pytest.raises(ValueError, match=r"private|from 0 to 1"):
        think(client, start, Mock(side_effect="ab"), check=Mock(side_effect=[0.5, fault]))

    assert "private" not in str(sent())
    assert tips(client, start) == [(start.digest, "init")]
    assert think(client, start, lambda _: "a", check=lambda _: True).converged


def test_a_denied_thought_is_not_proposed(client):
    start, propose = client.open(), Mock()
    with pytest.raises(ProofDenied):
        think(client, start, propose, key=str, effects=[{"does": "send", "what": "secret", "where": "remote"}])
    propose.assert_not_called()
    assert tips(client, start) == [(start.digest, "init")]


def test_misuse(client):
    start = client.open()
    for ways in {}, {"key": str, "check": float}:
        with pytest.raises(ValueError, match="either check"):
            think(client, start, Mock(), **ways)
    with pytest.raises(ValueError, match="at most 63"):
        think(client, start, Mock(), key=str, width=8, iterations=8)
    with pytest.raises(TypeError, match="to_thread"):
        think(AsyncClient(Key()), start, Mock(), key=str)
    with pytest.raises(ValueError, match="is computing"):
        think(client, client.call(start, "work", effects=[]), Mock(), key=str)


def test_rules_can_name_every_call(client):
    submitted = submissions(client)
    think(client, client.open(), lambda _: "a", key=str)

    steps = [line.get("proof", line)["payload"]["data"] for line in submitted()]
    assert {step["tool"] for step in steps if "tool" in step} == {"think"}
