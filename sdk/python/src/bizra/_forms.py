"""The forms of what a bundle contains. See docs/spec/protocol.md.

A form is a pattern for a string, a range for an integer, a function that says whether a value fits, `Many`, `OrNull`, or a
dict. The keys of a dict have the names of one or more fields. A name that ends with ? may be missing.
"""

import re
from datetime import datetime
from ipaddress import ip_address
from typing import Any, NamedTuple

from ._canonical import SIGNED_FIELDS, Number, canonical, need


class Many(NamedTuple):
    form: Any
    most: int
    least: int = 0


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
        need(not unknown, f"{path} has unknown field {min(unknown, default='')!r:.60}")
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


def _float(value: Any) -> bool:
    return type(value) is Number and value.text == repr(float(value))


def _bool(value: Any) -> bool:
    return type(value) is bool


def _timestamp(value: Any) -> bool:
    # The calendar repeats every 400 years, and Python's has no year 0.
    m = type(value) is str and re.fullmatch(r"(\d{4})-(\d\d)-(\d\d)T(\d\d):(\d\d):(\d\d)(?:\.\d{1,6})?Z", value, re.ASCII)
    return bool(m and datetime(int(m[1]) % 400 + 400, int(m[2]), int(m[3]), int(m[4]), int(m[5]), int(m[6])))


def _address(value: Any) -> bool:
    m = text(256, r"/(ip[46]|dns[46]?)/([^/%]+)/(?:tcp/([1-9][0-9]*)|udp/([1-9][0-9]*)/quic-v1)")(value)
    if not m or int(m[3] or m[4]) > 65535:
        return False
    if m[1].startswith("dns"):
        return fits(m[2], "[A-Za-z0-9._-]+")
    ip = ip_address(m[2])
    return (f"ip{ip.version}", str(ip), getattr(ip, "ipv4_mapped", None)) == (m[1], m[2], None)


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
    "documents": Many({"document proof?": is_object, "endorsements?": ENDORSEMENTS, "round?": INT}, 256),
    "state?": {"chunk record": text(87384), "path": Many(HASH, 64), "rest root": HASH},
    "attachments?": Many({"salt": HASH, "text": text(65536)}, 16),
}
ANCHOR = {"region child": NAME, "certificate": text(8 << 10), "proof": Many("[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=", 64)}

_RESOURCES = "cpu|gpu|memory|storage|bandwidth|inference|consensus"
_OFFERS = {f"{name}?": {"capacity": range(1, 2**40 + 1), "price_micro": range(2**42 + 1)} for name in _RESOURCES.split("|")}
_REGION = {
    "name": NAME,
    "log_key cosign_key recovery_key?": KEY,
    "generation? operators_needed?": FROM_2,
    "keeps?": {"entries": FROM_1, "root": HASH},
    "former_log_keys?": Many({"key": KEY, "until": INT}, 64, 1),
    "logins?": Many({"key operator": KEY}, 16, 1),
    "operators": Many(KEY, 16, 1),
    "single_owner?": lambda v: v is True,
    "voters": Many({"name": "[a-z0-9.-]{1,80}", "key": KEY, "addresses": Many(_address, 8)}, 5),
    "market?": {"resources": lambda v: v and fits(v, _OFFERS), "supply_micro": range(10**6, 2**53 + 1)},
}
DOCUMENT = {
    "format version": FROM_1,
    "previous?": KEY,
    "last_removal?": FROM_1,
    "last_restart?": FROM_1,
    "name": NAME,
    "constitution": is_object,
    "regions": Many(_REGION, 149, 1),
}

_COSIGNERS = {"at": INT, "signatures": Many({"operator": HASH, "signature": SIGNATURE}, 16)}
_KEEP = {"operator": HASH, "grants": "keep", "successor": KEY, "as_of": FROM_1}
_REMOVES = Many(lambda v: fits(v, _KEEP) or fits(v, {"operator": HASH, "grants": "revoke"}), 16)
_ADOPT = {"region": NAME, "version": INT, "digest": HASH, "cosigners?": _COSIGNERS, "removes?": _REMOVES}
ADOPTIONS = {
    "federation.adopt": _ADOPT | {"restart?": lambda v: v is True},
    "region.recover": _ADOPT | {"survivor root": HASH, "entries": INT, "kept?": FROM_1},
}

_AGENT = {
    "breaker": "closed|open",
    "closes?": lambda v: fits(v, INT) and v != 0,
    "name?": lambda v: fits(v, text(256)) and v != "",
    "owner": text(256),
    "reputation": _float,
}
_BUDGET = {"calls limit": INT, "tier": "nano|micro|meso|macro|mega"}
_SCORE = {"by": "sender|leader|region", "reason": text(64), "score": OrNull(lambda v: _float(v) and v != -1)}
_FATE = {"composite threshold": _float, "passed": _bool, "scores": {"accountability ethics fidelity transparency": _SCORE}}
_EFFECT = {
    "does": "read|write|delete|run|send",
    "what": "files|source|edits|code|history|secret|personal|data|service|system|guard|money|message|memory|unknown",
    "where": "project|temporary|cache|home|system|local|remote|unknown",
    "labels": lambda v: fits(v, Many("[a-z0-9-]{1,32}", 65)) and v == sorted(set(v)),
    "lost whole": _bool,
    "origin?": "outside",
}
SIGNED_EFFECTS = Many({"does what where origin?": text(16), "labels?": Many(text(32), 65), "lost? whole?": _bool}, 32)
_ANALYSIS = {
    "amounts?": Many({"argument": text(128), "millionths": INT}, 128, 1),
    "cleared? held?": lambda v: fits(v, Many(text(96), 512, 1)) and v == sorted(v),
    "dry_run?": lambda v: v is True,
    "read_only?": lambda v: v is True,
    "effects?": Many(_EFFECT, 32, 1),
    "gap?": text(16, "(?s).+"),
    "guard policy": text(32),
}
_RULING = {
    "above?": {"asked": OrNull(INT), "limit resets used": INT, "sum": text(128)},
    "approval decision": text(16),
    "approved_by?": lambda v: fits(v, text(256)) and v != "",
    "approver": text(256),
    "conflict?": lambda v: fits(v, text(72)) and v != "",
    "effect?": _EFFECT,
    "expires? grant? request?": lambda v: fits(v, INT) and v != 0,
    "other_rules?": Many(text(72), 8, 1),
    "rule": text(72),
}
_PROOF = {
    "code": range(105),
    "head record reason": text(64),
    "session": text(128),
    "state": text(16),
    "from?": text(16, "(?s).+"),
    "verdict?": "allowed|held|denied|recorded",
    "ends? repeats? retries?": lambda v: fits(v, INT) and v != 0,
    "added?": Many(_EFFECT, 33, 1),
    "agent": OrNull(_AGENT),
    "budget": OrNull(_BUDGET),
    "fate": OrNull(_FATE),
    "ntu": OrNull({"belief entropy potential": _float}),
    "ruling": OrNull(_RULING),
    "targets?": {"measured_snr": _float, "noise signal": INT},
    "audit_rules?": Many(text(72), 64, 1),
    "beyond?": {"limit value": INT},
    "market?": {"lapsed revoked": Many(INT, 128), "license": OrNull(INT), "paid_micro tax_micro": INT},
    "unlicensed?": {"asked held reserved": INT, "owner": text(256), "resource": _RESOURCES},
}
OUTCOMES = {
    "proof": _PROOF,
    "genesis": {"document state_version": INT, "document_digest": text(64)},
    "version": {"program": text(64), "state_version": INT},
    "epoch": {
        "declared_micro each_micro epochs gini_ppm holders lapsed "
        "number paid_micro pot_micro revoked tax_micro treasury_micro": INT
    },
    "document": {"digest": HASH, "endorsements": ENDORSEMENTS, "report": HASH + "|", "round seen version": INT, "step": text(16)},
}
ENTRY = {
    "v": range(1, 2),
    "kind": "|".join(OUTCOMES),
    "region": text(63),
    "index time": INT,
    "ahead?": lambda v: fits(v, INT) and v != 0,
    "envelope": OrNull(is_object),
    "input_analysis?": _ANALYSIS,
    "outcome": is_object,
}
