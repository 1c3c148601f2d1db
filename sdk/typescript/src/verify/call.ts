// What a bundle proves about a tool call: its approval, its arguments and its result. See "A call in a bundle" in docs/spec/protocol.md.
// The callers have verified that each entry is in the ledger.
import { hexToBytes, sha } from "./crypto.js";
import { textDigest, type readEntry } from "./entry.js";
import { attempt, canonical, int, need, parse, utf8, type Json } from "./json.js";

type Entry = ReturnType<typeof readEntry>;
type Text = { salt: string; text: string };

/** A tool call, as a valid bundle proves it. */
export interface Call {
  /** The region's decision. A valid bundle of a call that was not allowed is no permission to run it. */
  verdict: "allowed" | "held" | "denied" | "recorded";
  tool: string;
  /** The signed input, usually JSON. Undefined if it is private or not in the bundle. */
  arguments?: string;
  /** The idempotency key that the agent signed, if the bundle includes it. */
  key?: string;
  /** Names the constitution that the region applied. Undefined if FATE did not evaluate the call. */
  policyHash?: string;
  /**
   * What the agent reported. "not reported": the ledger has no result, up to the certificate. "not included": the bundle does not show whether it has.
   * Undefined if the agent has reported nothing about a call that was not allowed.
   */
  result?: "done" | "failed" | "returned" | "refused" | "blocked" | "not reported" | "not included";
}

/** The approval with which a proof was accepted. The fields after kind are set only if its signature was verified. */
export interface Approval {
  kind: "signed" | "standing" | "prompt" | "not included";
  approver?: string;
  /** The approver's owner or an operator's name. It is not unique, so use it only for display. */
  person?: string;
  key?: string;
  /** Of the approval.grant entry. */
  index?: number;
  /** The approver signed the digest of this call's input, so no other arguments could run. */
  bound?: boolean;
  /** The text whose digest the approver signed as the call's id. */
  request?: string;
  /** Who signed before, by the region's record, if several had to. */
  also?: string[];
}

/** A sender signs this in place of an input that it keeps. */
const privateInput = /^\{"digest":"[0-9a-f]+","ref":"[0-9a-f]+"\}$/;

const member = (value: Json | undefined, name: string) => value instanceof Map ? value.get(name) : undefined;
const data = (entry: Entry, name: string) => entry.proof?.payload.data.get(name);
const action = (entry: Entry) => entry.proof?.payload.action;
const accepted = (entry: Entry) => entry.proof?.outcome.code === 0n;
const sum = ({ salt, text }: Text) => sha(hexToBytes(salt), utf8(text));
const parseText = (text: string) => parse(text, 512 << 10, 32);
const isStanding = (grant: Entry) => data(grant, "rule") !== undefined;
const inputReceived = (call: Entry) => !!call.input_analysis && (data(call, "input") ?? null) !== null;

const verdictOf = (entry: Entry) => entry.proof?.outcome.verdict as Call["verdict"] | undefined;

export function toolOf(call: Entry): string {
  const tool = action(call) === "memory.store" ? "memory" : data(call, "tool");
  return typeof tool === "string" ? tool : "";
}

/** checkGrant repeats those checks of the region that need no state. A quorum that lies cannot sign with the approver's key. */
export function checkGrant(grant: Entry, used: Entry) {
  const ruling = used.proof?.outcome.ruling;
  need(accepted(used) && ruling?.grant, "the entry was not accepted with a signed approval");
  need(grant.index === ruling.grant && grant.index < used.index, `entry ${grant.index} is not the earlier approval that was used`);
  need(accepted(grant) && action(grant) === "approval.grant", `entry ${grant.index} is not an accepted approval`);

  const call = data(grant, "call");
  const kind = isStanding(grant) ? "standing" : "signed";
  need(data(grant, "region") === used.region, "the approval is for a different region");
  need(typeof call === "string" && call && call === data(used, "approval"), "the approval is for a different call");
  need(ruling.approver === grant.proof?.sender.agent_id && ruling.approval === kind, "the outcome specifies a different approver or approval kind");
  if (isStanding(grant)) return;

  const until = attempt(() => int()(data(grant, "until"), ""));
  need(until !== undefined && until > used.time - (used.ahead ?? 0n), "the approval had expired");

  const bound = new Map(["directories", "input", "resource", "tool"].map((name) => [name, data(used, name) ?? null]));
  const unbound = "0".repeat(64);
  const binding = inputReceived(used) ? sha(utf8(canonical(bound))) : unbound;
  const signed = data(grant, "binding");
  need((signed === undefined ? unbound : signed) === binding, "the approval is for different arguments");
}

/** splitRequest returns the text that the approval names as the id of the call, and the other attachments. */
export function splitRequest(attachments: Text[], grant: Entry | undefined, call: Entry): { request?: string; own: Text[] } {
  const isToolCall = verdictOf(call) && action(call) === "session.transition";
  const at = grant && !isStanding(grant) && isToolCall ? attachments.findIndex((text) => sum(text) === data(grant, "call")) : -1;
  return { request: attachments[at]?.text, own: attachments.filter((_, i) => i !== at) };
}

function argumentsOf(call: Entry, attachments: Text[]): string | undefined {
  const input = data(call, "input") ?? null;
  if (input === null || privateInput.test(canonical(input))) return undefined;

  return attempt(() => textDigest(input, "")) ? findAttachment(input, attachments) : canonical(input);
}

/** findAttachment returns the attachment whose digest is in a field. */
function findAttachment(field: Json | undefined, attachments: Text[]): string | undefined {
  const digest = attempt(() => textDigest(field, ""));
  return digest && attachments.find((text) => sum(text) === digest.sha256)?.text;
}

/** checkRequest refuses a request that describes another call. The agent wrote both, and the region does not compare them. */
export function checkRequest(text: string, call: Entry, attachments: Text[]) {
  const request = parseText(text);
  need(member(request, "tool") === toolOf(call), "the request does not describe a call to this tool");

  const claimed = member(request, "args");
  const signed = argumentsOf(call, attachments);
  if (claimed === undefined || signed === undefined) return;

  const ran = parseText(signed);
  const shown = ran instanceof Map ? ran : new Map([["input", ran]]);
  need(canonical(claimed) === canonical(shown), "the request's arguments do not match the call");
}

function ownResult(entry: Entry) {
  const meta = data(entry, "meta");
  const result = (["done", "failed", "returned", "refused", "blocked", "unknown"] as const).find((word) => word === member(meta, "result"));
  if (result) return result;

  // The agent's guard stopped a call that the region did not stop.
  const isStopped = member(meta, "verdict") === "denied" || member(meta, "verdict") === "withheld";
  return isStopped && verdictOf(entry) && accepted(entry) ? "blocked" : undefined;
}

function awaitsResult(entry: Entry): boolean {
  const state = entry.proof?.outcome.state;
  const result = ownResult(entry);
  if (verdictOf(entry) === "recorded") return state === "suspended" && !result;

  const isFinished = result === "done" || result === "failed" || result === "returned";
  return verdictOf(entry) === "allowed" && state === "computing" && !isFinished;
}

/** consumedTips returns the heads that a step replaces. A branch leaves its tip in place. */
function consumedTips(step: Entry): unknown[] {
  if (action(step) === "session.transition" || action(step) === "session.rollback") return [step.proof?.payload.state_hash];
  const heads = data(step, "heads");
  return action(step) === "session.merge" && Array.isArray(heads) ? heads : [];
}

/** checkEnd requires the step that consumed the tip of a call. A ledger has at most one. */
export function checkEnd(end: Entry, call: Entry) {
  const head = call.proof?.outcome.head;
  const follows = accepted(end) && end.index > call.index && end.proof?.outcome.session === call.proof?.outcome.session;
  need(awaitsResult(call) && follows && head && consumedTips(end).includes(head), `entry ${end.index} is not the step that ended this call`);
}

function reported(call: Entry, end: Entry | undefined): Call["result"] | "unknown" {
  if (!end || action(end) !== "session.transition") return ownResult(call);
  if (data(end, "previous") === "done" || data(end, "to") === "validated") return "done";
  if (data(end, "previous") === "failed" || data(end, "to") === "failed") return "failed";

  // The meta of the next call is about that call.
  return (verdictOf(end) ? undefined : ownResult(end)) ?? ownResult(call);
}

/** isLast says that the bundle's state proves that no step has followed. */
export function provenCall(entry: Entry, attachments: Text[], end: Entry | undefined, isLast: boolean): Call | undefined {
  const verdict = verdictOf(entry);
  if (!verdict) return undefined;

  let result = reported(entry, end);
  if (awaitsResult(entry) && !end && !isLast) {
    result = "not included";
  } else if (result === "unknown" || (!result && awaitsResult(entry))) {
    result = "not reported";
  }

  // An earlier gate can deny a proof that names any hash.
  const policyHash = entry.proof?.outcome.fate ? entry.proof.payload.policy_hash : undefined;
  const key = findAttachment(member(data(entry, "meta"), "key"), attachments);
  return { verdict, tool: toolOf(entry), arguments: argumentsOf(entry, attachments), key, policyHash, result };
}

export function provenApproval(entry: Entry, attachments: Text[], grant: Entry | undefined, request: string | undefined): Approval | undefined {
  const ruling = entry.proof?.outcome.ruling;
  if (!accepted(entry) || !ruling?.approval) return undefined;
  if (ruling.approval === "prompt") return { kind: "prompt" };
  if (!grant) return { kind: "not included" };

  // The approver of a bound call read its input, whatever the text says. Without the input, the text was not
  // compared with it, and could pass for the arguments.
  const bound = !isStanding(grant) && inputReceived(entry);
  const unchecked = bound && argumentsOf(entry, attachments) === undefined;
  return {
    kind: isStanding(grant) ? "standing" : "signed", approver: ruling.approver, person: ruling.approved_by,
    key: grant.proof?.sender.public_key, index: Number(grant.index), bound, request: unchecked ? undefined : request,
    ...ruling.also?.length ? { also: ruling.also.map((other) => other.approved_by) } : {},
  };
}
