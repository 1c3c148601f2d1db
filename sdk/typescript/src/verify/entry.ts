// The forms of envelopes and of ledger entries, and the attachments and the session's record that an entry commits to.
import { bytesToHex, digestOf, hexToBytes, sha, signedProof } from "./crypto.js";
import { anyObject, attempt, bool, canonical, fraction, fromUtf8, hex, int, list, match, need, nullable, numberText, object, oneOf, open, optional, text, utf8, where,
  type Json } from "./json.js";

const envelopeMembers = where(object({
  envelope_id: match(/^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i, "a UUID"), nonce: hex(32), version: oneOf("1.0.0"),
  metadata: object({ ihsan_score: fraction, snr_score: fraction, urgency: oneOf("REAL_TIME", "BATCH") }),
  payload: object({ action: text(48 << 10), data: anyObject, policy_hash: text(128), state_hash: match(/^([0-9a-f]{64})?$/) }),
  sender: object({ agent_id: where(text(256), "free of ':' and control characters", (id) => !/[:\p{Cc}]/u.test(id)), agent_type: oneOf("PAT", "SAT"), public_key: hex(32) }),
  signature: object({ algorithm: oneOf("ed25519"), value: hex(64), signed_fields: where(list(text(16), 7), "the names of all other fields",
    (names) => names.length === 7 && names.join() === "version,envelope_id,timestamp,nonce,sender,payload,metadata") }),
  timestamp: where(match(/^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,6})?Z$/), "a valid time", (t) => new Date(t.slice(0, 19) + "Z").toJSON()?.startsWith(t.slice(0, 19))),
}), "at most 48 KiB", (_, v) => canonical(v).length <= 48 << 10);

export const envelope = (v: Json | undefined, at: string) => ({ ...envelopeMembers(v, at), digest: digestOf("bizra-pci-v1:" + canonical(v!, "signature")) });
export type Envelope = ReturnType<typeof envelope>;
export const checkSignature = (e: Envelope) => need(signedProof(e.sender.public_key, e.digest, e.signature.value), "the signature does not match the proof and its public key");

// No hash covers the text of these numbers, so each has only one.
export const whole = where(int(), "in canonical form", (_, v) => numberText(v) !== "-0");

export const endorsements = list(object({ region: text(63), signature: hex(64) }), 149);
const effect = open({
  does: text(16), what: text(16), where: text(16), origin: optional(text(16)), labels: optional(list(text(32), 65)), lost: optional(bool), whole: optional(bool),
});
const outcomeMembers = open({
  code: int(0n, 104n), head: text(64), reason: text(64), record: text(64), session: text(128), state: text(16),
  verdict: optional(oneOf("allowed", "held", "denied", "recorded")), added: optional(list(effect, 33, 1)),
  agent: nullable(open({ name: optional(text(256)) })), fate: nullable(anyObject),
  ruling: nullable(open({ approval: text(16), approver: text(256), approved_by: optional(text(256)), grant: optional(int()),
    also: optional(list(open({ approved_by: text(256), grant: int() }), 7)) })),
});

const proofOutcome = where(outcomeMembers, "consistent in its verdict and its code",
  ({ verdict, code }) => !verdict || ["allowed", "recorded"].includes(verdict) === (code === 0n));

/** readEntry checks the fields of an entry that a verifier reads. proof is undefined unless that is the entry's kind. */
export function readEntry(v: Json) {
  need(canonical(v).length <= 56 << 10, "the entry exceeds 56 KiB");
  const e = open({ v: int(1n, 1n), kind: oneOf("proof", "genesis", "version", "epoch", "document"), index: int(), time: int(), region: text(63),
    ahead: optional(int()), envelope: nullable(envelope), input_analysis: optional(open({ gap: optional(text(16)) })), outcome: anyObject })(v, "entry");
  need((e.kind === "proof") === !!e.envelope, "an entry must have an envelope if and only if its kind is proof");
  return { ...e, proof: e.envelope ? { ...e.envelope, outcome: proofOutcome(e.outcome, "entry.outcome") } : undefined };
}

/** What a call does to what, and where. */
export interface Effect { does: string; what: string; where: string; whole: boolean; lost: boolean; labels: string[]; origin?: string }

/** readEffects returns the signed effects of a transition, and those that the region added. */
export function readEffects({ payload, outcome }: NonNullable<ReturnType<typeof readEntry>["proof"]>): Effect[] {
  const step = payload.action === "session.transition" ? payload.data : new Map<string, Json>();
  const signed = attempt(() => list(effect, 32)(step.get("effects"), "")) || [];
  return [...signed, ...outcome.added ?? []].map(({ does, what, where, whole, lost, labels, origin }) =>
    ({ does, what, where, whole: !!whole, lost: !!lost, labels: labels ?? [], ...origin && { origin } }));
}

export const textDigest = object({ sha256: hex(32), length: int(1n, 65536n), entropy: fraction });
function digestsIn(v: Json): ReturnType<typeof textDigest>[] {
  const digest = v instanceof Map && v.has("sha256") && attempt(() => textDigest(v, ""));
  return digest ? [digest] : v instanceof Map || Array.isArray(v) ? [...v.values()].flatMap(digestsIn) : [];
}

/** checkAttachments checks that each text fits a digest of its own in the data of a proof. */
export function checkAttachments(data: Json, attachments: { salt: string; text: string }[]) {
  const open = digestsIn(data);
  for (const [i, { salt, text }] of attachments.entries()) {
    const sum = sha(hexToBytes(salt), utf8(text)), at = open.findIndex((d) => d.sha256 === sum);
    need(at >= 0, "its arguments or another attachment differ from what the agent signed");
    const [signed] = open.splice(at, 1), points = [...text], counts = new Map<string, number>();
    for (const c of points) counts.set(c, (counts.get(c) ?? 0) + 1);
    const mean = [...counts.values()].reduce((sum, n) => sum + n * Math.log(n), 0) / points.length;
    const entropy = counts.size > 1 ? (Math.log(points.length) - mean) / Math.log(counts.size) : 0;
    need(signed.length === BigInt(points.length) && Math.abs(signed.entropy - Math.round(entropy * 100) / 100) <= 0.0101, `the length or entropy of attachment ${i} differs from the signed value`);
  }
}

/** The state of a session. One without tips has ended. */
export interface Session { id: string; opener: string; agents: string[]; tips: Tip[]; last: Tip; nodes: number }
export interface Tip { hash: string; state: string; index: number }
const states = ["init", "active", "computing", "validated", "committed", "suspended", "resumed", "failed", "recovered", "terminated"];

/** readSession decodes a session's record, which is CBOR. It reads the fields in their order, so it needs no recursion. */
export function readSession(record: Uint8Array): Session {
  let at = 0;
  const sound = (ok: unknown) => need(ok, `the session's record is malformed before byte ${at}`);
  const take = (n: number) => (sound((at += n) <= record.length), record.subarray(at - n, at));
  const head = (...types: number[]) => {
    const [first] = take(1), small = first & 31;
    sound(types.includes(first >> 5) && small < 28);
    return small < 24 ? small : take(1 << small - 24).reduce((n, b) => n * 256 + b, 0);
  };
  const count = (type: number) => record[at] === 0xf6 ? (at++, 0) : head(type); // an empty list may be null
  const array = <T>(read: () => T) => { const all = []; for (let n = count(4); n > 0; n--) all.push(read()); return all; };
  const string = () => { const s = fromUtf8(take(head(3))); sound(s !== undefined); return s!; };
  const hash = () => (sound(head(2) === 32), bytesToHex(take(32)));
  const tip = (): Tip => (sound(head(4) === 3), { hash: hash(), state: states[head(0)] ?? "unknown", index: head(0) });
  sound(head(4) === 5 && head(4) === 7);
  const session = { id: string(), opener: string(), agents: array(string), tips: array(tip), nodes: head(0), last: (head(0), tip()) };
  take(count(2)), head(0), head(0), head(0); // the NTU, the failures, the tier and the calls
  sound(at === record.length);
  return session;
}
