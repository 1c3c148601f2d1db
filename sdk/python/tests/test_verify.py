"""The verifier, against the vectors that it shares with Go and TypeScript."""

import json
import random
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from bizra import _forms
from bizra._canonical import canonical, envelope_digest, hash_without, parse, text_digest
from bizra._documents import check_signature
from bizra._ed25519 import signed_by
from bizra.verify import NotValid, require_proof, verify

ROOT = Path(__file__).parents[3]


def vectors(name: str) -> Any:
    return json.loads((ROOT / "test/testdata/vectors" / name).read_bytes())


BUNDLES = vectors("bundles.json")
CASES = {case["name"]: (case["bundle"], BUNDLES["documents"][case["document"]]) for case in BUNDLES["cases"]}


@pytest.mark.parametrize("case", BUNDLES["cases"], ids=lambda case: case["name"])
def test_bundles(case: dict[str, Any]) -> None:
    try:
        got = "", verify(case["bundle"], BUNDLES["documents"][case["document"]], ledger=case.get("ledger")).attested
    except NotValid as error:
        got = error.step, False
    assert got == (case["fails"], case["attested"])


def test_signatures_get_the_verdicts_of_a_region() -> None:
    for case in vectors("signatures.json")["cases"]:
        signed = case["key"], bytes.fromhex(case["message"]), bytes.fromhex(case["signature"])
        assert (signed_by(*signed, zip215=True), signed_by(*signed)) == (case["proof"], case["other"]), case["name"]


@pytest.mark.parametrize("case", [case for case in BUNDLES["cases"] if "proves" in case], ids=lambda case: case["name"])
def test_record_has_only_what_is_proven_about_a_call(case: dict[str, Any]) -> None:
    record = verify(*CASES[case["name"]], ledger=case.get("ledger"))
    assert record.call
    got: dict[str, Any] = {
        "verdict": record.call.verdict,
        "arguments": record.call.arguments,
        "policy_hash": record.call.policy_hash,
        "result": record.call.result,
    }
    if approval := record.approval:
        got |= {"approval": approval.kind, "approver": record.approver, "bound": approval.bound, "request": approval.request}
    assert {name: value for name, value in got.items() if value} == case["proves"]


@pytest.mark.parametrize("case", [case for case in BUNDLES["cases"] if "ledger" in case], ids=lambda case: case["name"])
def test_entry_of_a_child_is_never_taken_for_an_own_one(case: dict[str, Any]) -> None:
    record = verify(*CASES[case["name"]], ledger=case["ledger"])
    assert (record.ledger, record.levels_not_checked) == (case["ledger"], case.get("above", 0))
    for other in "test/b", record.ledger[:-1], record.ledger + " > shop > shop/a":
        with pytest.raises(NotValid, match="not the expected ledger"):
            verify(*CASES[case["name"]], ledger=other)
    if ">" in record.ledger:
        with pytest.raises(NotValid, match="path: the entry is in ledger"):
            verify(*CASES[case["name"]])
    else:
        assert verify(*CASES[case["name"]]) == record


@pytest.mark.parametrize("case", vectors("histories.json")["cases"], ids=lambda case: case["name"])
def test_forged_histories(case: dict[str, Any]) -> None:
    try:
        verify(case["bundle"], case["trusted"])
        fails = ""
    except NotValid as error:
        fails = error.step
    assert fails == case["fails"]


def test_canonical_form() -> None:
    for case in vectors("canonical.json")["cases"]:
        value = parse(case["json"].encode(), 1 << 20, 32)
        assert canonical(value).decode() == case["canonical"]
        assert hash_without(b"bizra-pci-v1:", value) == case["digest"]


@pytest.mark.parametrize("text", [b"[[[]]]", b'[1,{"a":{}}]', rb'"\ud83d"', rb'["\uDE00"]', rb'{"\ud83d":1}'])
def test_parse_refuses_deep_nesting_and_half_a_surrogate_pair(text: bytes) -> None:
    assert parse(rb'[{"a":"\ud83d\ude00"},[]]', 100, 2) == [{"a": "\U0001f600"}, []]
    with pytest.raises(ValueError):
        parse(text, 100, 2)


def test_envelopes() -> None:
    for case in vectors("envelopes.json")["cases"]:
        envelope = parse(case["wire"].encode(), 1 << 20, 32)
        assert envelope_digest(envelope) == case["digest"]
        try:
            _forms.check_envelope(envelope)
            check_signature(envelope)
            refused = False
        except ValueError:
            refused = True
        assert refused == (case["reject_name"] == "REJECT_SIGNATURE"), case["kind"]


def test_digest_of_a_text_is_that_of_the_guide() -> None:
    assert canonical(text_digest(bytes(range(32)), "Ada asked for it")) in (ROOT / "docs/spec/envelope.md").read_bytes()


def test_record_says_what_is_proven() -> None:
    record = verify(*CASES["a state and a text"])
    assert (record.accepted, record.cosigners, record.attachments) == (True, ["b", "c"], ["Ada asked for it ✓"])
    assert record.tips == [record.entry["outcome"]["head"]]
    assert not verify(*CASES["a refused proof"]).accepted
    assert not verify(*CASES["the first entry, which has no proof"]).accepted


def test_record_says_who_approved() -> None:
    names = "an approved call", "a call that waits", "the first entry, which has no proof"
    assert [verify(*CASES[name]).approver for name in names] == ["fay", None, None]


def test_record_has_the_signed_and_the_added_effects() -> None:
    signed = verify(*CASES["an approved call"])
    assert (signed.tool, signed.effects) == ("refund", [{"does": "send", "what": "money", "where": "remote"}])
    added = verify(*CASES["an outcome with every field"])
    assert (added.tool, added.effects) == (None, [{"does": "read", "what": "files", "where": "project"}])


def test_document_must_have_the_pinned_digest() -> None:
    bundle, document = CASES["a proof, one region"]
    assert verify(bundle, document, digest=verify(bundle, document).document_digest)
    for digest in "0" * 64, "":
        with pytest.raises(NotValid, match="trust"):
            verify(bundle, document, digest=digest)


@pytest.mark.parametrize(
    "text",
    [
        b"",
        b"{\xff}",
        "{\ud800}",
        None,
        {},
        "call.json",
        '{"a":' * 80_000,
        '{"a":' + "9" * 400_000 + "}",
        "{}".encode("utf-16-le"),
    ],
    ids=lambda text: repr(text)[:20],
)
def test_hostile_input_is_not_valid(text: Any) -> None:
    bundle, document = CASES["a proof, one region"]
    for arguments, step in ((text, document), "form"), ((bundle, text), "trust"):
        with pytest.raises(NotValid) as caught:
            verify(*arguments)
        assert caught.value.step == step


def test_size_of_a_bundle_is_limited() -> None:
    bundle, document = CASES["a proof, one region"]
    assert verify(bundle.ljust(512 << 10), document)
    with pytest.raises(NotValid, match="exceeds the limit of 524288 bytes"):
        verify(bundle.ljust((512 << 10) + 1), document)


def places(value: Any) -> Iterator[tuple[Any, Any]]:
    if isinstance(value, dict | list):
        for key in list(value) if isinstance(value, dict) else range(len(value)):
            yield value, key
            yield from places(value[key])


def mutate(text: str, draw: random.Random) -> str:
    """Removes, repeats or replaces one value."""
    value = parse(text.encode(), 1 << 20, 34)
    everywhere = list(places(value))
    (parent, key), (other, other_key) = draw.sample(everywhere, 2)
    if draw.random() < 0.2:
        del parent[key]
    elif isinstance(parent, list) and draw.random() < 0.3:
        parent.append(parent[key])
    else:
        borrowed = parse(canonical(other[other_key]), 1 << 20, 34)
        parent[key] = draw.choice([None, True, 0, 1, -1, 2, 1.0, 2**63, "", "a", "0" * 64, [], [[]], {}, borrowed, borrowed])
    return canonical(value, 99).decode()


def test_every_change_of_a_bundle_is_noticed() -> None:
    draw = random.Random(1)
    for name in "a state", "a chosen document, with the one before", "adopted by two operators", "a recovery":
        bundle, document = CASES[name]
        for changed in {mutate(bundle, draw) for _ in range(60)}:
            if canonical(parse(changed.encode(), 1 << 20, 99), 99) != bundle.strip().encode():
                with pytest.raises(NotValid):
                    verify(changed, document)


def test_command_prints_the_path_of_the_protocol_page(tmp_path: Path) -> None:
    bundle, document = CASES["three levels"]
    (tmp_path / "federation.json").write_text(document)
    command = [sys.executable, "-m", "bizra.verify", "-", "--federation", str(tmp_path / "federation.json")]
    unexpected = subprocess.run(command, input=bundle, text=True, capture_output=True, cwd=ROOT / "sdk/python/src")
    assert (unexpected.returncode, unexpected.stdout) == (3, "")

    command += ["--ledger", "test/a > europe > europe/a > acme > acme/a"]
    out = subprocess.check_output(command, input=bundle, text=True, cwd=ROOT / "sdk/python/src")
    path = re.findall(r"(?m)^path: .*\n.*\n", out)
    assert len(path) == 3 and "".join(path) in (ROOT / "docs/spec/protocol.md").read_text()


@pytest.mark.parametrize(
    ("name", "says"),
    [
        ("an approved call", r"(?s)A-1042.*approved by 'fay' as 'fay' .* for these exact.*constitution: .*result: done"),
        ("a stripped approval", "approval: not included"),
        ("a stripped result", "(?s)arguments: not in this bundle.*result: not included"),
    ],
)
def test_command_prints_the_call(tmp_path: Path, name: str, says: str) -> None:
    bundle, document = CASES[name]
    (tmp_path / "federation.json").write_text(document)
    command = [sys.executable, "-m", "bizra.verify", "-", "--federation", str(tmp_path / "federation.json")]
    assert re.search(says, subprocess.check_output(command, input=bundle, text=True, cwd=ROOT / "sdk/python/src"))


def test_command(tmp_path: Path) -> None:
    bundle, document = CASES["a proof, four regions"]
    (tmp_path / "federation.json").write_text(document)
    for text, path, code, says in (
        (bundle, "federation.json", 0, "attested by b, c"),
        (bundle.replace("alice", "eve"), "federation.json", 3, "the bundle was modified"),
        (bundle, "missing.json", 1, "No such file"),
    ):
        command = [sys.executable, "-m", "bizra.verify", "-", "--federation", str(tmp_path / path)]
        done = subprocess.run(command, input=text, text=True, capture_output=True, cwd=ROOT / "sdk/python/src")
        assert done.returncode == code and says in done.stdout + done.stderr


PERMISSIONS = vectors("permissions.json")


@pytest.mark.parametrize("case", PERMISSIONS["cases"], ids=lambda case: case["name"])
def test_require_proof(case: Any) -> None:
    bundle, document = PERMISSIONS["bundles"][case["bundle"]], PERMISSIONS["documents"][case["document"]]
    expected = {name: case[name] for name in ("region", "agent", "tool", "allow_unattested")}
    expected |= {"arguments": json.loads(case["arguments"]), "max_age": case["max_age_seconds"]}

    if not case["refused"]:
        assert require_proof(bundle, document, **expected) == PERMISSIONS["key"]
        return
    with pytest.raises(NotValid, match=case["refused"]):
        require_proof(bundle, document, **expected)
