"""The forms of what a bundle contains. See docs/spec/protocol.md.

A form is a pattern for a string, a range for an integer, a function that says whether a value fits, `Many`, `OrNull`, or a
dict. The keys of a dict have the names of one or more fields. A name that ends with ? may be missing.
"""

import re
from datetime import datetime
from typing import Any, NamedTuple

from ._canonical import SIGNED_FIELDS, Number, canonical, need


class Many(NamedTuple):
    form: Any
    most: int
    least: int = 0


class Open(dict[str, Any]):
    """Like a dict, but other fields are ignored. See "Later releases" in docs/spec/protocol.md."""


class OrNull(NamedTuple):
    form: Any


def check(value: Any, form: Any, path: str) -> None:
    """Raises ValueError unless a value has a form."""
    if isinstance(form, OrNull):
        if value is not None:
            check(value, form.form, path)
    elif isinstance(form, Many):
        need(type(value) is list and form.least <= len(value) <= form.most, f"{path} needs {form.least} to {form.most} elements")
        for element in value:
            check(element, form.form, path + "[]")
    elif isinstance(form, dict):
        need(type(value) is dict, f"{path} is not an object")
        unknown = set(value)
        for names, inner in form.items():
            for marked in names.split():
                if (name := marked.rstrip("?")) in value:
                    check(value[name], inner, f"{path}.{name}")
                    unknown.remove(name)
                else:
                    need(name != marked, f"{path}.{name} is missing")
        need(isinstance(form, Open) or not unknown, f"{path} has unknown field {min(unknown, default='')!r:.60}")
    elif isinstance(form, str):
        need(type(value) is str and re.fullmatch(form, value), f"{path} does not match {form}")
    elif isinstance(form, range):
        need(type(value) is int and value in form, f"{path} is not an integer from {form[0]} to {form[-1]}")
    else:
        need(form(value), f"{path} has the wrong type or value")


def fits(value: Any, form: Any) -> bool:
    try:
        check(value, form, "")
    except ValueError:
        return False
    return True


def text(bytes_max: int, pattern: str = "(?s).*") -> Any:
    return lambda v: type(v) is str and len(v.encode()) <= bytes_max and re.fullmatch(pattern, v)


def is_object(value: Any) -> bool:
    return type(value) is dict


def _score(value: Any) -> bool:
    return type(value) in (int, Number) and 0 <= value <= 1


def _bool(value: Any) -> bool:
    return type(value) is bool


def _timestamp(value: Any) -> bool:
    # The calendar repeats every 400 years, and Python's has no year 0.
    m = type(value) is str and re.fullmatch(r"(\d{4})-(\d\d)-(\d\d)T(\d\d):(\d\d):(\d\d)(?:\.\d{1,6})?Z", value, re.ASCII)
    return bool(m and datetime(int(m[1]) % 400 + 400, int(m[2]), int(m[3]), int(m[4]), int(m[5]), int(m[6])))


INT, FROM_1, FROM_2 = range(-(2**63), 2**63), range(1, 2**63), range(2, 2**63)
HASH, KEY, SIGNATURE, NAME = "[0-9a-f]{64}", "(?!0{64})[0-9a-f]{64}", "[0-9a-f]{128}", "[a-z0-9.-]{1,63}"
ENDORSEMENTS = Many({"region": text(63), "signature": SIGNATURE}, 149)
TEXT_DIGEST = {"sha256": HASH, "length": range(1, 65537), "entropy": _score}

_ENVELOPE = {
    "version": r"1\.0\.0",
    "envelope_id": "[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}",
    "timestamp": _timestamp,
    "nonce": HASH,
    "sender": {"agent_type": "PAT|SAT", "agent_id": text(256, r"[^:\x00-\x1f\x7f-\x9f]*"), "public_key": HASH},
    "payload": {"action": "(?s).*", "data": is_object, "policy_hash": text(128), "state_hash": HASH + "|"},
    "metadata": {"ihsan_score snr_score": _score, "urgency": "REAL_TIME|BATCH"},
    "signature": {"algorithm": "ed25519", "signed_fields": lambda v: v == SIGNED_FIELDS, "value": SIGNATURE},
}


def check_envelope(envelope: Any) -> None:
    check(envelope, _ENVELOPE, "envelope")
    need(len(canonical(envelope, 32)) <= 48 << 10, "the envelope exceeds 48 KiB")


_INCLUDED = {"entry": lambda v: is_object(v) and len(canonical(v)) < 65536, "inclusion": {"index": INT, "path": Many(HASH, 64)}}
BUNDLE = {
    **_INCLUDED,
    "format": range(2, 3),
    "anchors?": Many(_INCLUDED, 7, 1),
    "approval? result?": _INCLUDED,
    "certificate": text(26113),
    "constitution?": is_object,
    "documents": Many({"document proof?": is_object, "endorsements?": ENDORSEMENTS, "round?": INT}, 256),
    "state?": {"chunk record": text(87384), "path": Many(HASH, 64), "rest root": HASH},
    "attachments?": Many({"salt": HASH, "text": text(65536)}, 16),
}
ANCHOR = {"region child": NAME, "certificate": text(8 << 10), "proof": Many("[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=", 64)}

_REGION = {
    "name": NAME,
    "log_key cosign_key recovery_key?": KEY,
    "generation? operators_needed?": FROM_2,
    "keeps?": Open({"entries": FROM_1, "root": HASH}),
    "former_log_keys?": Many(Open({"key": KEY, "until": INT}), 64, 1),
    "operators": Many(KEY, 16, 1),
}
_DOCUMENT = {"format": range(1, 2), "version last_removal? last_restart?": FROM_1, "previous?": KEY, "name": NAME}
DOCUMENT = Open({**_DOCUMENT, "constitution": HASH, "regions": Many(Open(_REGION), 149, 1)})

_COSIGNERS = {"at": INT, "signatures": Many({"operator": HASH, "signature": SIGNATURE}, 16)}
_KEEP = {"operator": HASH, "grants": "keep", "successor": KEY, "as_of": FROM_1}
_REMOVES = Many(lambda v: fits(v, _KEEP) or fits(v, {"operator": HASH, "grants": "revoke"}), 16)
_ADOPT = {"region": NAME, "version": INT, "digest": HASH, "cosigners?": _COSIGNERS, "removes?": _REMOVES}
ADOPTIONS = {
    "federation.adopt": _ADOPT | {"restart?": lambda v: v is True},
    "region.recover": _ADOPT | {"survivor root": HASH, "entries": INT, "kept?": FROM_1},
}

_EFFECT = {"does what where origin?": text(16), "labels?": Many(text(32), 65), "lost? whole?": _bool}
SIGNED_EFFECTS = Many(Open(_EFFECT), 32)
PROOF_OUTCOME = Open(
    {
        "code": range(105),
        "head reason record": text(64),
        "session": text(128),
        "state": text(16),
        "verdict?": "allowed|held|denied|recorded",
        "added?": Many(Open(_EFFECT), 33, 1),
        "agent": OrNull(Open({"name?": text(256)})),
        "fate": OrNull(is_object),
        "ruling": OrNull(
            Open(
                {
                    "approval": text(16),
                    "approver approved_by?": text(256),
                    "grant?": INT,
                    "also?": Many(Open({"approved_by": text(256), "grant": INT}), 7),
                }
            )
        ),
    }
)
ENTRY = Open(
    {
        "v": range(1, 2),
        "kind": "proof|genesis|version|epoch|document",
        "region": text(63),
        "index time ahead?": INT,
        "envelope": OrNull(is_object),
        "input_analysis?": Open({"gap?": text(16)}),
        "outcome": is_object,
    }
)
