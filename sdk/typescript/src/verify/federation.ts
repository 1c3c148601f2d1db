// Federation documents, and how one follows another. The constitution counts only by its hash, because a verifier applies none of its rules.
import { digestOf, signedText } from "./crypto.js";
import { checkSignature, endorsements, envelope, whole, type Envelope } from "./entry.js";
import { anyObject, canonical, hex, int, list, match, need, object, oneOf, open, optional, parse, text, where, type Json } from "./json.js";

const exactMax = 2n ** 53n, key = hex(32), noKey = "0".repeat(64), name = match(/^[a-z0-9.-]{1,63}$/);
export const ascending = (names: string[]) => names.every((name, i) => i === 0 || names[i - 1] < name);
const distinct = (names: string[]) => new Set(names).size === names.length;
const same = (a: unknown, b: unknown) => new Set([a, b].map((v) => JSON.stringify(v, (_, n) => typeof n === "bigint" ? `${n}` : n))).size === 1;

const region = open({
  name, log_key: key, cosign_key: key, recovery_key: optional(key), generation: optional(int(2n)),
  keeps: optional(open({ entries: int(1n), root: key })), former_log_keys: optional(list(open({ key, until: int() }), 64, 1)),
  operators: where(list(key, 16, 1), "sorted", ascending), operators_needed: optional(int(2n)),
});
const members = open({ format: int(1n, 1n), name, version: int(1n, exactMax), previous: optional(where(key, "a digest", (k) => k !== noKey)),
  last_removal: optional(int(2n)), last_restart: optional(int(2n)), constitution: key, regions: list(region, 149, 1) });
type Region = ReturnType<typeof region>;
export type Document = ReturnType<typeof readDocument>;

const keysOf = (r: Region) => [r.log_key, r.cosign_key, ...r.operators, ...r.recovery_key ? [r.recovery_key] : []];
export const regionOf = (d: Document, name: string) => d.regions.find((r) => r.name === name);
/** originOf returns the origin line of a region, which is also the name of its keys. */
export const originOf = (d: Document, r: Region) => `${d.name}/${r.name}${r.generation ? `/${r.generation}` : ""}`;

export const policyHash = (constitution: Json) => digestOf("bizra-constitution-v1:" + canonical(constitution));

/** headerOf returns a document with the hash of its constitution in place of that, as in a bundle. */
export function headerOf(input: string | Uint8Array): string {
  const document = anyObject(parse(input, 1 << 20, 9), "document"), body = document.get("constitution");
  return canonical(body instanceof Map ? document.set("constitution", policyHash(body)) : document);
}

/** readDocument reads a header. */
export function readDocument(input: string | Uint8Array) {
  const given = parse(input, 1 << 20, 9), d = members(given, "document");
  const keys = [noKey, ...d.regions.flatMap(keysOf), ...d.regions.flatMap((r) => r.former_log_keys ?? []).map((k) => k.key)];
  need((d.version === 1n) === !d.previous, "every version but the first must reference the previous one");
  need((d.last_removal ?? 0n) <= d.version, "last_removal is after the document's own version");
  need((d.last_restart ?? 0n) <= (d.last_removal ?? 0n), "last_restart is after last_removal");
  need(ascending(d.regions.map((r) => r.name)), "the regions must be sorted by name and unique");
  need(distinct(keys), "a key is duplicated or empty");
  for (const r of d.regions) {
    const changes = [(r.generation ?? 1n) - 1n, ...(r.former_log_keys ?? []).map((k) => k.until), d.version];
    need(changes.every((v, i) => i === 0 || changes[i - 1] < v) && (r.generation || !r.keeps), `region ${r.name}: generation, keeps and former_log_keys are inconsistent with the version`);
    need((r.operators_needed ?? 1n) <= r.operators.length, `region ${r.name} requires more operators than it has`);
  }
  return { ...d, digest: digestOf("bizra-federation-v1:" + canonical(given)) };
}

/** checkRegion checks a region of the next document, and reports whether it joins, is replaced or gets new keys. */
function checkRegion(was: Document, r: Region, version: bigint): boolean {
  const old = regionOf(was, r.name), begins = r.generation === version, rule = (ok: unknown, what: string) => need(ok, `region ${r.name} ${what}`);
  if (!old) return rule(begins && !r.keeps, "is new, so it must start a new ledger with this version"), true;
  const newKeys = [r.log_key !== old.log_key, r.cosign_key !== old.cosign_key];
  rule(newKeys[0] === newKeys[1] && (newKeys[0] || !begins), "must change both keys or none, and both for a new generation");
  if (begins) return true;
  rule(same([r.generation, r.keeps], [old.generation, old.keeps]), "must keep generation and keeps");
  rule(same(r.former_log_keys ?? [], [...old.former_log_keys ?? [], ...newKeys[0] ? [{ key: old.log_key, until: was.version }] : []]), "must list its former log keys");
  return newKeys[0];
}

function checkSuccessor(was: Document, next: Document) {
  need(next.name === was.name && next.version === was.version + 1n && next.previous === was.digest, `version ${next.version} does not follow the document before it`);
  const removed = was.regions.filter((r) => !regionOf(next, r.name)).length;
  const changed = next.regions.filter((r) => checkRegion(was, r, next.version)).length + removed;
  need(next.last_removal === (removed ? next.version : was.last_removal), `version ${next.version} has the wrong last_removal`);
  need(next.last_restart === was.last_restart, `version ${next.version} has the wrong last_restart`);
  need(changed <= 1, `version ${next.version} changes more than one region`);
}

/** checkRecovery is checkSuccessor for the only region, which continues its ledger with new keys. */
function checkRecovery(was: Document, next: Document) {
  const [r] = next.regions, [{ generation, keeps, log_key, cosign_key, former_log_keys }] = was.regions;
  need(was.regions.length === 1 && next.regions.length === 1 && r.generation === next.version && r.log_key !== log_key && r.cosign_key !== cosign_key &&
    !r.keeps && !r.former_log_keys, "a recovery must start the next generation of the only region, with new keys");
  checkSuccessor(was, { ...next, regions: [{ ...r, generation, keeps, log_key, cosign_key, former_log_keys }] });
}

/** checkRestart checks that the next document only removes regions. */
function checkRestart(was: Document, next: Document) {
  const remaining = was.regions.filter((r) => regionOf(next, r.name));
  need(remaining.length < was.regions.length && next.last_removal === next.version, `the restart in version ${next.version} removes no region`);
  need(same(remaining, next.regions) && was.constitution === next.constitution, `the restart in version ${next.version} must only remove regions`);
  checkSuccessor({ ...was, regions: remaining, last_removal: next.version, last_restart: next.version }, next);
}

const removal = where(object({ operator: key, grants: oneOf("keep", "revoke"), successor: optional(key), as_of: optional(int(1n)) }), "with successor and as_of if and only if grants is keep",
  (r) => r.grants === "keep" ? r.successor && r.successor !== noKey && r.as_of : !r.successor && !r.as_of);
const adopts = { region: text(63), version: int(), digest: key, removes: optional(list(removal, 16)),
  cosigners: optional(object({ at: int(), signatures: list(object({ operator: key, signature: hex(64) }), 16) })) };
const restarts = object({ ...adopts, restart: where((v: unknown) => v, "true", (v) => v === true) });
const recovers = where(object({ ...adopts, survivor: key, root: key, entries: int(), kept: optional(int(1n)) }), "with kept at most entries", (d) => !d.kept || d.kept <= d.entries);

/** checkProof checks that operators, or the recovery key, have adopted the next document. */
function checkProof(was: Document, next: Document, proof: Envelope) {
  const { action, data, state_hash } = proof.payload, sender = proof.sender.public_key, recovery = action === "region.recover";
  need((recovery || action === "federation.adopt") && !state_hash, `the proof of version ${next.version} is not an adoption`);
  const restart = was.regions.length > 1;
  need(!restart || !recovery, `the regions have not signed version ${next.version}`);
  const form = restart ? restarts : recovery ? recovers : object(adopts);
  const { region, version, digest, cosigners, removes } = form(data, "proof.payload.data"), r = regionOf(was, region), after = regionOf(next, region);
  need(r && after && version === next.version && digest === next.digest, `the proof of version ${next.version} references a different document or region`);
  need(recovery || after.generation === r.generation, `region ${region} cannot start a new ledger without a recovery`);
  need(!restart || sender === r.recovery_key && !removes?.length, `the regions have not signed version ${version}`);
  if (restart) checkRestart(was, next);
  else if (recovery) checkRecovery(was, next);
  else checkSuccessor(was, next);
  checkSignature(proof);
  if (sender === r.recovery_key) return;
  need(!r.recovery_key || after.recovery_key === r.recovery_key, "only the holder of the recovery key can change it");
  const cosigned = `bizra-operators/v1\n${originOf(was, r)}\nat ${cosigners?.at}\n${action} ${digestOf(canonical(data, "cosigners"))}\n`;
  const signers = r.operators.filter((k) => k === sender || cosigners?.signatures.some((s) => s.operator === k && signedText(k, cosigned, s.signature)));
  need(signers.includes(sender) && signers.length >= (r.operators_needed ?? 1n), `too few operators have signed version ${version}`);
}

export const adoption = where(object({ document: anyObject, proof: optional(envelope), endorsements: optional(endorsements), round: optional(whole) }),
  "with a proof, or endorsements and their round, or neither", (a) => a.endorsements ? a.round !== undefined && !a.proof : a.round === undefined);
type Adoption = ReturnType<typeof adoption>;

/** checkChoice checks that a quorum of regions has committed to the next document. */
function checkChoice(was: Document, next: Document, { endorsements = [], round }: Adoption) {
  checkSuccessor(was, next);
  const n = was.regions.length, quorum = Math.floor((n + Math.floor((n - 1) / 3)) / 2) + 1;
  const vote =
    `bizra-document-vote/v1\n${was.name}\nprevious ${was.digest}\n` +
    `version ${next.version}\nround ${round}\ncommit ${next.digest}\n`;
  need(n > 1 && endorsements.length >= quorum && ascending(endorsements.map((e) => e.region)), `no quorum of regions has endorsed version ${next.version}`);
  for (const e of endorsements) {
    const r = regionOf(was, e.region);
    need(r && signedText(r.cosign_key, vote, e.signature), `an endorsement of version ${next.version} is not signed by its region`);
  }
}

/** What a checkpoint says about its document. */
interface Named { origin: string; version: bigint; digest: string }

/** hasSameKeys reports whether a checkpoint names an earlier version of a document, with the same regions and keys. */
export function hasSameKeys({ origin, version }: Named, d: Document): boolean {
  const generations = d.regions.map((r) => r.generation ?? 1n);
  const rotations = d.regions.flatMap((r) => r.former_log_keys ?? []).map((k) => k.until + 1n);
  const changes = [d.last_removal ?? 1n, ...generations, ...rotations];
  return origin.startsWith(d.name + "/") && version < d.version && changes.every((change) => change <= version);
}

/** isLaterWithSameKeys reports whether adoptions that `follow` has checked end with a later version of d that has the same keys. */
export function isLaterWithSameKeys({ origin }: Named, d: Document, adoptions: Adoption[]): boolean {
  const last = adoptions.at(-1);
  return !!last && origin.startsWith(d.name + "/") && hasSameKeys({ ...d, origin }, readDocument(canonical(last.document)));
}

/** follow returns the newest document that the adoptions lead to from the trusted one. They must end with the named one. */
export function follow(trusted: Document, { version, digest }: Named, adoptions: Adoption[]): Document {
  let reached = trusted, last: Document | undefined;
  for (const a of adoptions) {
    const next = readDocument(canonical(a.document)), vouched = trusted.version >= next.version;
    if (!last) need(!a.proof && !a.endorsements, "the first federation document must not have signatures");
    else if (!a.proof) checkChoice(last, next, a);
    else {
      checkProof(last, next, a.proof);
      need(last.regions.length === 1 || vouched, "the federation was restarted: get its new document from a source that you trust");
    }
    need(next.version !== trusted.version || next.digest === trusted.digest, `version ${next.version} in the bundle differs from the given federation document`);
    if (next.version === trusted.version || reached === last) reached = next;
    last = next;
  }
  need(!last || last.version === version, `the documents in the bundle end with version ${last?.version}, but the certificate references version ${version}`);
  need(!last || last.digest === digest, `version ${version} in the bundle differs from the one that its certificate references`);
  return reached;
}
