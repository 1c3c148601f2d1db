// Whether a valid bundle permits a tool to run. See "Require proof" in docs/spec/protocol.md.
import type { Proved } from "../verify.js";
import { canonical, need, numberText, parse, quote, type Json } from "./json.js";

/** The call that a tool is about to run. Take no field from the bundle. */
export interface Expected {
  region: string;
  /** An agent ID, or the name of the invitation that the agent's instances share. */
  agent: string;
  tool: string;
  /** All arguments that the tool will act on. */
  arguments: Record<string, unknown>;
  /** Milliseconds since the region recorded the call. */
  maxAge: number;
  /** Accepts a bundle that no other region has cosigned. The region's owner can forge such a bundle. */
  allowUnattested?: boolean;
}

/** checkPermission returns the call's idempotency key. */
export function checkPermission(proved: Proved, expected: Expected): string {
  const { call, proof } = proved;
  const entry = JSON.parse(proved.entry);
  need(call && proof, "the entry is not a tool call");
  need(call.verdict === "allowed", `the call was ${call.verdict}, not allowed`);
  need(proved.attested || expected.allowUnattested === true, "no other region has attested the call: to trust that region's owner, set allowUnattested");

  const isChecked = entry.input_analysis && entry.input_analysis.gap !== "unreadable";
  need(isChecked, "the region did not check the arguments: add the tool to `disclose` in the constitution");
  need(proved.approval?.kind !== "click", "the call was approved with a click, which anybody with the agent's key can claim");

  const age = Date.now() - (entry.time - (entry.ahead ?? 0));
  need(Math.abs(age) <= expected.maxAge, `the call is ${age} ms old, and the maximum age is ${expected.maxAge} ms`);

  need(proved.region === expected.region, `the call is from region ${quote(proved.region)}, not ${quote(expected.region)}`);
  const mayBeInvitation = !expected.agent.includes("."); // unlike MACHINE.PROGRAM on a workstation
  const isInstance = mayBeInvitation && proof.agent === `${expected.agent}-${instanceSuffix(proof.key)}`;
  need(proof.agent === expected.agent || isInstance, `the call is from agent ${quote(proof.agent)}, not ${quote(expected.agent)}`);

  // Such an agent could imitate an invitation or its instance, and would have limits of its own.
  need(entry.outcome.agent?.owner || !mayBeInvitation, "the agent registered itself, so its name proves nothing: use `bizra invite agent`");

  need(call.tool === expected.tool, `the call is of tool ${quote(call.tool)}, not ${quote(expected.tool)}`);
  need(call.arguments, "the bundle does not include the arguments");
  need(comparable(parseArguments(call.arguments)) === comparable(parseArguments(JSON.stringify(expected.arguments))), "the call has different arguments");

  need(call.key && /^[0-9a-f]{64}$/.test(call.key), "the bundle has no idempotency key: give the call a conversation and a step");
  return call.key;
}

/** instanceSuffix returns the first five bytes of a key in base32, with which the ID of an instance ends. */
function instanceSuffix(key: string): string {
  const digits = parseInt(key.slice(0, 10), 16).toString(32).padStart(8, "0");
  return digits.replace(/./g, (digit) => "abcdefghijklmnopqrstuvwxyz234567"[parseInt(digit, 32)]);
}

const parseArguments = (text: string) => parse(text, 512 << 10, 32);

/** comparable returns a text that is the same for equal values. Numbers count by their exact value, because programs write 90 also as 90.0. */
function comparable(value: Json): string {
  if (value instanceof Map) return `{${[...value].map(([name, member]) => `${canonical(name)}:${comparable(member)}`).sort()}}`;
  if (Array.isArray(value)) return `[${value.map(comparable)}]`;

  const number = /^(-?)(\d+)\.?(\d*)(?:e(.+))?$/i.exec(numberText(value) ?? "");
  if (!number) return canonical(value);

  const [, sign, whole, fraction, exponent = "0"] = number;
  const digits = (whole + fraction).replace(/^0+/, "");
  const significant = digits.slice(0, [...digits].findLastIndex((digit) => digit !== "0") + 1);
  return significant ? `${sign}0.${significant}e${BigInt(exponent) + BigInt(digits.length - fraction.length)}` : "0";
}
