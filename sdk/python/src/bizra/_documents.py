"""Federation documents, and how one follows another. See "Documents in a bundle" in docs/spec/protocol.md."""

from typing import Any

from blake3 import blake3

from . import _forms as forms
from ._canonical import Object, canonical, envelope_digest, hash_without, need
from ._ed25519 import signed_by


def policy_hash(constitution: Object) -> str:
    return blake3(b"bizra-constitution-v1:" + canonical(constitution)).hexdigest()


def header(document: Object) -> Object:
    """Returns a document with the hash of its constitution in place of that, as in a bundle."""
    body = document.get("constitution")
    return document | {"constitution": policy_hash(body)} if isinstance(body, dict) else document


class Document:
    """A valid header of a federation document."""

    def __init__(self, value: Any) -> None:
        forms.check(value, forms.DOCUMENT, "document")
        need(len(canonical(value, 9)) <= 1 << 20, "the federation document exceeds 1 MiB")
        self.name: str = value["name"]
        self.version: int = value["version"]
        self.previous: str | None = value.get("previous")
        self.last_removal: int = value.get("last_removal", 0)
        self.last_restart: int = value.get("last_restart", 0)
        self.constitution: str = value["constitution"]  # its hash
        self.digest = blake3(b"bizra-federation-v1:" + canonical(value)).hexdigest()
        self.regions: dict[str, Object] = {region["name"]: region for region in value["regions"]}
        need(self.version <= 2**53 and (self.version == 1) == (self.previous is None), "version and previous are inconsistent")
        need(self.last_removal != 1 and self.last_removal <= self.version, "last_removal is inconsistent with the version")
        need(self.last_restart != 1 and self.last_restart <= self.last_removal, "last_restart is inconsistent with last_removal")
        need([r["name"] for r in value["regions"]] == sorted(self.regions), "regions must be sorted and unique")
        keys = [key for r in value["regions"] for key in self._check_region(r)]
        need(len(set(keys)) == len(keys), "duplicate key in the federation document")

    def _check_region(self, r: Object) -> list[str]:
        """Checks a region, and returns its keys."""
        keys = [r[role] for role in ("log_key", "cosign_key", "recovery_key") if role in r] + r["operators"]
        former = r.get("former_log_keys", [])
        versions = [r.get("generation", 1) - 1, *(key["until"] for key in former), self.version]
        need(versions == sorted(set(versions)), "the generation or a former key of a region has the wrong version")
        need("generation" in r or "keeps" not in r, "a region keeps entries but has no generation")
        need(r["operators"] == sorted(r["operators"]), "the operators are not sorted")
        need(r.get("operators_needed", 1) <= len(r["operators"]), "a region requires more operators than it has")
        return [*keys, *(key["key"] for key in former)]

    def has_keys_of(self, name: str, version: int) -> bool:
        """Returns whether a version of a federation is earlier than this one, and had the same regions and keys."""
        changes = [self.last_removal]
        for region in self.regions.values():
            changes.append(region.get("generation", 1))
            changes.extend(key["until"] + 1 for key in region.get("former_log_keys", []))
        return name == self.name and max(changes) <= version < self.version

    def origin(self, region: str) -> str:
        generation = self.regions[region].get("generation")
        return f"{self.name}/{region}" + (f"/{generation}" if generation else "")


def check_signature(envelope: Object) -> None:
    digest, signature = bytes.fromhex(envelope_digest(envelope)), bytes.fromhex(envelope["signature"]["value"])
    need(
        signed_by(envelope["sender"]["public_key"], digest, signature, zip215=True),
        "the signature does not match the proof and its public key",
    )


def follow(trusted: Document, named: tuple[str, int, str], adoptions: list[Object]) -> Document:
    """Returns the document whose keys must have signed a certificate. `named` is the name, version and digest in that."""
    chain = _chain(trusted, adoptions)
    last = chain[-1] if chain else trusted
    names_last = named == (last.name, last.version, last.digest)

    # Only the keys of the trusted document count for an earlier certificate, so a former quorum gains nothing here.
    if trusted.has_keys_of(named[0], named[1]):
        need(names_last or not chain, "the bundle's last federation document does not match the certificate")
        return trusted

    # A bundle has room for only the latest documents. The trusted keys still count if no version has changed them.
    if names_last and chain and chain[0].version > trusted.version:
        advice = "Update that with `bizra federation show FILE --follow --json`"
        need(last.has_keys_of(trusted.name, trusted.version), f"the keys have changed since the trusted document. {advice}")
        return trusted

    advice = "If it is an earlier version, get a new bundle with `bizra bundle`"
    starts_trusted = not chain or trusted.digest in (d.digest for d in chain)
    need(names_last and starts_trusted, f"the certificate references a different federation document. {advice}")
    return last


def _chain(trusted: Document, adoptions: list[Object]) -> list[Document]:
    """Returns the documents of a bundle. Each must follow the one before it."""
    need(not adoptions or len(adoptions[0]) == 1, "the first federation document must not have signatures")
    chain = [Document(adoption["document"]) for adoption in adoptions]
    for was, new, adoption in zip(chain, chain[1:], adoptions[1:], strict=False):
        need((new.name, new.version, new.previous) == (was.name, was.version + 1, was.digest), "the document chain is broken")
        removes = bool(was.regions.keys() - new.regions.keys())
        need(new.last_removal == (new.version if removes else was.last_removal), "last_removal specifies the wrong version")
        restarts = "proof" in adoption and len(was.regions) > 1
        need(new.last_restart == (new.version if restarts else was.last_restart), "last_restart specifies the wrong version")
        if restarts:
            _check_restart(was, new, adoption["proof"])
            need(trusted.version >= new.version, "the federation was restarted: get its new document from a trusted source")
            continue

        need(sum(_changes(was, new, name) for name in was.regions | new.regions) <= 1, "multiple regions change in one version")
        if "proof" in adoption:
            _check_proof(was, new, adoption["proof"])
        else:
            _check_endorsements(was, new, adoption)
    return chain


def _changes(was: Document, new: Document, name: str) -> bool:
    """Checks what happens to a region. Returns whether it joins, leaves, is replaced or gets new keys."""
    if name not in new.regions:
        return True
    old, r = was.regions.get(name), new.regions[name]
    if old is None:
        need(r.get("generation") == new.version and "keeps" not in r, f"region {name} joins without starting a new ledger")
        return True
    new_keys = sum(r[role] != old[role] for role in ("log_key", "cosign_key"))
    if r.get("generation") == new.version:
        need(new_keys == 2, f"region {name} starts a generation with an old key")
        return True
    former = old.get("former_log_keys", []) + ([{"key": old["log_key"], "until": was.version}] if new_keys else [])
    need(new_keys != 1 and r.get("former_log_keys", []) == former, f"region {name} has an invalid key rotation")
    need(all(r.get(member) == old.get(member) for member in ("generation", "keeps")), f"region {name} changes its generation")
    return new_keys > 0


def _check_endorsements(was: Document, new: Document, adoption: Object) -> None:
    n, endorsements = len(was.regions), adoption.get("endorsements", [])
    names = [e["region"] for e in endorsements]
    need(n > 1 and len(names) > (n + (n - 1) // 3) // 2, f"too few regions signed federation document version {new.version}")
    need(names == sorted(set(names) & set(was.regions)), "endorsements must be sorted, unique, and from known regions")
    vote = (
        f"bizra-document-vote/v1\n{was.name}\nprevious {was.digest}\n"
        f"version {new.version}\nround {adoption['round']}\ncommit {new.digest}\n"
    )
    for e in endorsements:
        key = was.regions[e["region"]]["cosign_key"]
        need(signed_by(key, vote.encode(), bytes.fromhex(e["signature"])), f"region {e['region']} has not signed its endorsement")


def _read_proof(was: Document, new: Document, proof: Object) -> tuple[str, Object, str]:
    """Returns the action, the data and the sender of a proof that adopts a document."""
    action, data, sender = proof["payload"]["action"], proof["payload"]["data"], proof["sender"]["public_key"]
    need(action in forms.ADOPTIONS and not proof["payload"]["state_hash"], "a federation document's proof is not an adoption")
    forms.check(data, forms.ADOPTIONS[action], "adoption")
    need((data["version"], data["digest"]) == (new.version, new.digest), "the adoption references a different document")
    need(data["region"] in was.regions and data["region"] in new.regions, "the region of the adoption is not in both documents")
    return action, data, sender


def _check_restart(was: Document, new: Document, proof: Object) -> None:
    """Checks that a recovery key has removed other regions, and changed nothing else."""
    _, data, sender = _read_proof(was, new, proof)
    recovery_key = was.regions[data["region"]].get("recovery_key")
    need("restart" in data and sender == recovery_key, "the regions have not signed the document")

    remaining = [region for name, region in was.regions.items() if name in new.regions]
    need(len(remaining) < len(was.regions) and not data.get("removes"), "a restart must remove regions, and no operators")
    before, after = [was.constitution, remaining], [new.constitution, list(new.regions.values())]
    need(canonical(before, 9) == canonical(after, 9), "a restart must only remove regions")
    check_signature(proof)


def _check_proof(was: Document, new: Document, proof: Object) -> None:
    action, data, sender = _read_proof(was, new, proof)
    need("restart" not in data, "a single region cannot restart")
    name = data["region"]
    old, r = was.regions[name], new.regions[name]
    if action == "region.recover":
        need(len(was.regions) == len(new.regions) == 1, "only a single-region federation can recover on its own")
        need(r.get("generation") == new.version and not {"keeps", "former_log_keys"} & set(r), "recovery requires a new ledger")
        need("kept" not in data or data["kept"] <= data["entries"], "the recovery keeps more entries than it has")
    else:
        need(r.get("generation") == old.get("generation"), "an adoption cannot start a new ledger")
    if sender != old.get("recovery_key"):
        need(old.get("recovery_key") in (None, r.get("recovery_key")), "only the holder of the recovery key can change it")
        need(sender in old["operators"], "the sender of the adoption is not an operator")
        cosigners = data.get("cosigners", {"at": 0, "signatures": []})
        text = f"bizra-operators/v1\n{was.origin(name)}\nat {cosigners['at']}\n{action} {hash_without(b'', data, 'cosigners')}\n"
        keys = {
            s["operator"]
            for s in cosigners["signatures"]
            if signed_by(s["operator"], text.encode(), bytes.fromhex(s["signature"]))
        }
        need(len({sender, *keys} & set(old["operators"])) >= old.get("operators_needed", 1), "too few operators have signed")
    check_signature(proof)
