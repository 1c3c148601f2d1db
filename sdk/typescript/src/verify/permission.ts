// Whether a valid bundle permits a tool to run. See "Require proof" in docs/spec/protocol.md.
import type { Proved } from "../verify.js";
import { canonical, need, numberText, parse, quote, type Json } from "./json.js";

/** The call that a tool is about to run. Take no field from the bundle. */
export interface Expected {
  region: string;
  /** The name of the agent's invitation, or the ID of an agent that has none. */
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

  const isChecked = entry.input_analysis && ["", "directories", "disk"].includes(entry.input_analysis.gap ?? "");
  need(isChecked, "the region did not check the arguments: add the tool to `disclose` in the constitution");
  const kind = entry.outcome.ruling?.approval ?? "";
  need(["", "signed", "standing"].includes(kind), `the call's approval is ${quote(kind)}, not a signature, so anybody with the agent's key may claim it`);

  const age = Date.now() - (entry.time - (entry.ahead ?? 0));
  need(age >= -expected.maxAge, `the call is dated ${-age} ms in the future, and the maximum age is ${expected.maxAge} ms: check the clock`);
  need(age <= expected.maxAge, `the call is ${age} ms old, and the maximum age is ${expected.maxAge} ms`);

  need(proved.region === expected.region, `the call is from region ${quote(proved.region)}, not ${quote(expected.region)}`);
  const name = entry.outcome.agent?.name;
  need(name, "the agent registered itself, so its name proves nothing: use `bizra invite agent`");
  need(name === expected.agent, `the call is from agent ${quote(name)}, not ${quote(expected.agent)}`);

  need(call.tool === expected.tool, `the call is of tool ${quote(call.tool)}, not ${quote(expected.tool)}`);
  need(call.arguments, "the bundle does not include the arguments");
  need(comparable(parseArguments(call.arguments)) === comparable(parseArguments(JSON.stringify(expected.arguments, refuseLossy))), "the call has different arguments");

  need(call.key && /^[0-9a-f]{64}$/.test(call.key), "the bundle has no idempotency key: give the call a conversation, and declare its tool as paying or idempotent");
  return call.key;
}

/** refuseLossy is a replacer for JSON.stringify, which would turn NaN into null, a Map into {} and a Date into a string, and omit undefined and symbols. */
function refuseLossy(this: Record<string, unknown>, name: string, converted: unknown): unknown {
  const value = this[name];
  const isScalar = value === null || typeof value === "string" || typeof value === "boolean" || Number.isFinite(value);
  const isContainer = typeof value === "object" && value !== null && (Array.isArray(value) || [Object.prototype, null].includes(Object.getPrototypeOf(value)));
  const hasSymbolKey = isContainer && Object.getOwnPropertySymbols(value).length > 0;
  need((isScalar || isContainer) && !hasSymbolKey && value === converted, `JSON cannot represent the expected value of ${quote(name || "arguments")}`);
  return value;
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
