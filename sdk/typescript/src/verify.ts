// Verifies bundles offline, in Node and in browsers. It takes the steps of `bizra verify`, which docs/spec/protocol.md defines.
// It needs only a federation document that the caller trusts. It does no I/O, and only requireProof reads the clock.
// It has no guard, so it does not repeat the leader's analysis of a call's input.
import { checkEntry, checkInclusion, checkRelated, descend, describe, includedMembers, path, type Level } from "./verify/anchors.js";
import { checkEnd, checkGrant, checkRequest, provenApproval, provenCall, splitRequest, toolOf, type Approval, type Call } from "./verify/call.js";
import { checkCertificate } from "./verify/certificate.js";
import { fromBase64, hexToBytes, included, sha } from "./verify/crypto.js";
import { checkSignature, checkAttachments, readEffects, readSession, type Effect, type readEntry, type Session } from "./verify/entry.js";
import { adoption, follow, hasSameKeys, headerOf, isLaterWithSameKeys, policyHash, readDocument } from "./verify/federation.js";
import { checkPermission, type Expected } from "./verify/permission.js";
import { anyObject, attempt, canonical, Fault, form, hex, int, list, need, object, optional, parse, parseExactly, quote, text, utf8, where } from "./verify/json.js";

export type { Approval, Call, Expected, Level };
export type { Effect, Session, Tip } from "./verify/entry.js";

/** A verification step. "trust" reads the federation document, and "permission" is that of requireProof; the other names match `bizra verify`. */
export type StepName = "trust" | "form" | "anchors" | "document" | "certificate" | "inclusion" | "entry" | "signature" | "approval" | "attachments" | "result" | "state" | "path" | "permission";

/** A step that passed, and what it proves. */
export interface Step { name: StepName; result: string }

/** Thrown for an invalid bundle or federation document. `held` lists the steps that passed before the failure. */
export class VerifyError extends Error {
  override name = "VerifyError";
  /** Whether a part of the bundle differs from what was signed. Otherwise, the document may be the wrong one, or a quorum forged the ledger. */
  readonly modified: boolean;

  constructor(readonly step: StepName, readonly reason: string, readonly held: Step[]) {
    const modified = ["inclusion", "attachments", "state"].includes(step);
    const fault = step === "trust" ? "federation document is not valid" : `bundle is not valid: ${step}`;
    super(`the ${modified ? "bundle was modified" : fault}: ${reason}`);
    this.modified = modified;
  }
}

/** What a valid bundle proves. Calls that were not allowed also have valid bundles, so check `proof.accepted` or `call.verdict`. */
export interface Proved {
  /** Whether other regions cosigned at every level of the path. If not, a single region's owner could have rewritten its ledger. */
  attested: boolean;
  cosigners: string[];
  /** The entry's ledger, such as "acme/eu", or "world/a > acme > acme/eu" in a federation below the trusted one. */
  ledger: string;
  /** The ledgers from the trusted federation down to the entry's. `levelsNotChecked` counts the levels above it. */
  path: Level[];
  levelsNotChecked: number;
  region: string;
  index: number;
  /** The entry in canonical JSON, as stored in the ledger. */
  entry: string;
  /** Undefined for entries created by the region. In data, an integer above 2^53 is a BigInt. A call is accepted only if it was allowed. */
  proof?: { digest: string; agent: string; key: string; action: string; data: Record<string, unknown>; accepted: boolean; reason: string };
  /** The tool of the entry's call. */
  tool?: string;
  /** The call's signed effects, plus any added by the region. This verifier doesn't recompute them. */
  effects: Effect[];
  /** The approver of an accepted proof. Undefined if the bundle doesn't include the approval signature. */
  approver?: string;
  /** Undefined if the entry has no tool call. */
  call?: Call;
  /** Undefined unless the proof was accepted with an approval. */
  approval?: Approval;
  /** The attachments that the bundle discloses. The proof contains only their digests. */
  attachments: string[];
  /** The session's state at the attested checkpoint, if this is a session bundle. */
  session?: Session;
  steps: Step[];
}

const base64 = (min: number, max: number) => where(form("base64", (v) => typeof v === "string" ? fromBase64(v) : undefined), `${min} to ${max} bytes`, (b) => b.length >= min && b.length <= max);
const bundleForm = object({
  format: int(2n, 2n), certificate: text(513 + 100 * 256), documents: list(adoption, 256), anchors: optional(list(object(includedMembers), 7, 1)),
  constitution: optional(anyObject), approval: optional(object(includedMembers)), result: optional(object(includedMembers)),
  ...includedMembers, attachments: optional(list(object({ salt: hex(32), text: text(64 << 10) }), 16)),
  state: optional(object({ chunk: base64(256, 256), record: base64(1, 64 << 10), path, rest: hex(32), root: hex(32) })),
});

/** checkState checks that the entry names the record, and that no later entry up to the checkpoint changed its session. */
function checkState(s: NonNullable<ReturnType<typeof bundleForm>["state"]>, { index, proof }: ReturnType<typeof readEntry>, c: { size: bigint; state: string }): Session {
  need(sha(s.record) === proof?.outcome.record, "the session's record does not match the hash in the entry");
  need(s.chunk[Number(index % 2048n / 8n)] >> Number(index % 8n) & 1, `entry ${index} is not the last entry to change its session`);
  need(included(s.chunk, index / 2048n, s.path, { size: (c.size + 2047n) / 2048n, root: s.root }) &&
    sha(utf8("bizra-state-v4:"), hexToBytes(s.root + s.rest)) === c.state, "the activity map does not match the attested state");
  return readSession(s.record);
}

/** describeCall returns clauses about the entry's tool call, or "" if it has none. */
function describeCall(entry: ReturnType<typeof readEntry>, tool: string | undefined, effects: Effect[]): string {
  if (!tool) return "";

  let clauses = `; tool ${quote(tool)}`;
  if (effects.length) clauses += `; effects: ${effects.map((e) => `${e.does} ${e.whole ? "all " : ""}${e.what} (${e.where})`).join(", ")}`;
  if (entry.input_analysis) clauses += "; the leader's analysis of the input was not replayed";
  return clauses;
}

/**
 * Verifies a proof or session bundle and returns what it proves. Throws a VerifyError if the bundle is invalid.
 * Pass both files as text or bytes. Unless you trust the federation document's source, also pass a digest from a trusted source.
 * The entry must belong to the trusted federation or to the specified ledger, such as "world/a > acme > acme/eu".
 */
export function verify(bundle: string | Uint8Array, federation: string | Uint8Array, options: { digest?: string; ledger?: string } = {}): Proved {
  const steps: Step[] = [];
  let name: StepName = "trust";
  const holds = (result: string) => steps.push({ name, result });
  try {
    const trusted = readDocument(headerOf(federation));
    need((options.digest ?? trusted.digest) === trusted.digest, `digest ${trusted.digest} does not match the expected digest`);
    holds(`version ${trusted.version} of federation ${trusted.name}, with digest ${trusted.digest}`);

    name = "form";
    const b = bundleForm(parse(bundle, 512 << 10, 35), "bundle"), entry = canonical(b.entry), { index } = b.inclusion;
    holds("the bundle uses format 2 and has no unknown or duplicate fields");

    name = b.anchors ? "anchors" : "document";
    const levels = descend(b.certificate, b.anchors ?? []);
    // The digest of an earlier version is not known, and any level can use the name. Only the signatures tell.
    const isTrusted = (l: typeof levels[0]) => hasSameKeys(l, trusted) ? attempt(() => checkCertificate(l, trusted)) : l.digest === trusted.digest;
    const above = Math.max(0, levels.findIndex(isTrusted));
    const top = levels[above], c = levels[levels.length - 1];
    if (b.anchors) holds(`the anchors connect ${levels.length} levels; the next steps verify level ${above + 1} with the given document`);

    name = "document";
    const d = follow(trusted, top, above ? [] : b.documents);
    if (hasSameKeys(top, d)) {
      // The next step uses only the keys of the trusted document, so a former quorum gains nothing here.
      holds(`the certificate references version ${top.version}, which had the same regions and keys`);
    } else if (!above && b.documents[0] && readDocument(canonical(b.documents[0].document)).version > d.version) {
      // A bundle has room for only the latest documents. The trusted keys still count if no version has changed them.
      need(isLaterWithSameKeys(top, d, b.documents), "the keys have changed since the given document: update that with `bizra federation show FILE --follow --json`");
      holds(`the certificate references version ${top.version}, which has the same regions and keys`);
    } else {
      const isEarlier = top.origin.startsWith(d.name + "/") && top.version < d.version;
      const advice = top.version < (d.last_restart ?? 0n)
        ? `the federation was restarted without a quorum in version ${d.last_restart}, so the ledger may now have another entry at this index. Keep this bundle`
        : "export a new bundle";
      need(!isEarlier, `the regions or their keys have changed since version ${top.version}: ${advice}`);
      need(top.origin.startsWith(d.name + "/") && top.version === d.version && top.digest === d.digest, `${top.origin} signed under a different federation document: version ${top.version}, digest ${top.digest}`);
      holds(`the certificate references ${d.version === trusted.version ? "the given document" : `version ${d.version}, which was adopted after the given document`}`);
    }

    name = "certificate";
    const cosigners = checkCertificate(top, d);
    holds(`region ${top.region} signed a ledger of ${top.size} entries${cosigners.length ? `, cosigned by ${cosigners.join(", ")}` : ""}`);

    // The steps below need only a checkpoint that is proved, not its signatures.
    name = "inclusion";
    checkInclusion(b, c);
    holds(`the entry is included at index ${index} under root ${c.root}`);

    name = "entry";
    const e = checkEntry(b, c), p = e.proof;
    need(!b.constitution || policyHash(b.constitution) === p?.payload.policy_hash, "the constitution in the bundle is not the one that the proof names");
    const tool = p?.outcome.verdict && toolOf(e);
    const effects = p ? readEffects(p) : [];

    const status = p?.outcome.verdict ?? (p?.outcome.code ? "denied" : "accepted");
    const accepted = status === "allowed" || status === "accepted";
    const reason = p?.outcome.code ? ` (${quote(p.outcome.reason)})` : "";
    holds(`${p ? `${quote(p.payload.action)} by ${quote(p.sender.agent_id)} was ${status}${reason}` : `an entry of kind ${e.kind} was recorded`}` +
      ` at ${new Date(Number(e.time - (e.ahead ?? 0n))).toJSON()}${describeCall(e, tool, effects)}`);

    name = "signature";
    if (p) checkSignature(p);
    holds(p ? `the proof is signed with key ${p.sender.public_key}` : "the entry has no proof, so there is no signature to verify");

    name = "approval";
    const grant = b.approval && checkRelated(b.approval, c);
    if (grant) {
      checkGrant(grant, e);
      holds(`entry ${grant.index} approves it and is signed with key ${grant.proof?.sender.public_key}`);
    }

    name = "attachments";
    const { request, own: attachments } = splitRequest(b.attachments ?? [], grant, e);
    checkAttachments(p?.payload.data ?? null, attachments);
    if (request !== undefined) checkRequest(request, e, attachments);
    if (attachments.length) holds(`${attachments.length === 1 ? "the attachment matches its digest" : `${attachments.length} attachments match their digests`} in the proof`);

    name = "result";
    const end = b.result && checkRelated(b.result, c);
    if (end) {
      checkEnd(end, e);
      holds(`entry ${end.index} ends the call`);
    }

    name = "state";
    const session = b.state && checkState(b.state, e, c);
    if (session) holds(`session ${quote(session.id)} ${session.tips.length ? `was ${session.tips.map((t) => t.state).join(" and ")}` : "had ended"}, and no later entry of these ${c.size} changed it`);

    name = "path";
    const path = describe(levels.slice(above)), last = path[path.length - 1];
    const found = `the entry is in ledger ${last.ledger}`;
    if (options.ledger) {
      need(last.ledger === options.ledger, `${found}, not the expected ledger`);
      holds(found);
    } else {
      // A single operator can add a child that has no rules and imitates all names of its parent.
      const advice = "That ledger has its own rules and agents: if you trust it, specify it as the expected ledger";
      need(path.length === 1, `${found}, below the trusted federation. ${advice}`);
    }

    const call = provenCall(e, attachments, end, !!session);
    const approval = provenApproval(e, attachments, grant, request);
    const proof = p && { digest: p.digest, agent: p.sender.agent_id, key: p.sender.public_key, action: p.payload.action,
      data: parseExactly(canonical(p.payload.data)), accepted, reason: p.outcome.reason };
    return { attested: path.every((l) => l.cosigners.length), cosigners: last.cosigners, ledger: last.ledger, path, levelsNotChecked: above,
      region: c.region, index: Number(index), entry, proof, tool, effects, approver: approval?.approver, call, approval, attachments: attachments.map((t) => t.text), session, steps };
  } catch (e) {
    throw e instanceof Fault ? new VerifyError(name, e.message, steps) : e;
  }
}

/**
 * Returns the idempotency key of a call that the bundle permits. Throws a VerifyError if the tool must not run.
 * A bundle can be presented again, so store the key atomically with the tool's effect, and act only once for each key.
 */
export function requireProof(bundle: string | Uint8Array, federation: string | Uint8Array, expected: Expected): string {
  const proved = verify(bundle, federation);
  try {
    return checkPermission(proved, expected);
  } catch (e) {
    throw e instanceof Fault ? new VerifyError("permission", e.message, proved.steps) : e;
  }
}
