// Signs envelopes, and replaces free text by digests; see docs/spec/envelope.md.
import { createHash, randomBytes } from "node:crypto";
import { digestOf } from "../verify/crypto.js";
import { canonical, parse, type Json } from "../verify/json.js";
import type { Key } from "./key.js";

const signedFields = ["version", "envelope_id", "timestamp", "nonce", "sender", "payload", "metadata"];
const submissionBytesMax = 256 << 10;
const depthMax = 33;

/** A signed envelope with its attachments. It is safe to submit it more than once. */
export interface Proof {
  digest: string;
  submission: string;
}

/** A text that travels beside a proof, where an operator can erase it. */
export interface Attachment {
  salt: string;
  text: string;
}

/** Returns a value as strict JSON. It throws where JSON.stringify would record something else than the caller has. */
export function toJson(value: unknown): Json {
  const text = JSON.stringify(value, (name, item) => {
    const isLost = item instanceof Map || item instanceof Set || (typeof item === "number" && !Number.isFinite(item));
    if (isLost) throw new TypeError(`the value of "${name}" is not JSON serializable: use objects, arrays and finite numbers`);
    return item;
  });

  try {
    return parse(text, submissionBytesMax, depthMax);
  } catch (fault) {
    throw new TypeError(`a proof cannot contain this value: ${(fault as Error).message}`);
  }
}

/** Adds the signature to an envelope. */
export function signEnvelope(envelope: Map<string, Json>, key: Key, attachments: Attachment[] = []): Proof {
  const digest = digestOf("bizra-pci-v1:" + canonical(envelope, "signature"));
  const signature = { algorithm: "ed25519", signed_fields: signedFields, value: key.sign(Buffer.from(digest, "hex")) };
  const signed = new Map([...envelope, ["signature", toJson(signature)]]);

  if (!attachments.length) return { digest, submission: canonical(signed) };

  // A node decodes a submission fastest if the proof comes first, which is not the canonical order.
  return { digest, submission: `{"proof":${canonical(signed)},"attachments":${canonical(toJson(attachments))}}` };
}

/** Returns the object that stands for a text in a proof. */
export function textDigest(salt: Uint8Array, text: string) {
  const characters = [...text];
  const counts = new Map<string, number>();
  for (const character of characters) counts.set(character, (counts.get(character) ?? 0) + 1);

  let entropy = 0;
  for (const count of counts.size > 1 ? counts.values() : []) {
    const share = count / characters.length;
    entropy -= (share * Math.log(share)) / Math.log(counts.size);
  }

  const sha256 = createHash("sha256").update(salt).update(text).digest("hex");
  return { sha256, length: characters.length, entropy: Math.round(entropy * 100) / 100 };
}

/** Returns a copy of data in which digests replace the named fields, and adds their texts to `attachments`. */
export function detach(data: Record<string, unknown>, names: string[], attachments: Attachment[]): Record<string, unknown> {
  const detached = { ...data };
  for (const name of names) {
    const value = data[name];
    const isJson = (name === "input" || name === "directories") && value !== undefined && value !== null;
    const text = isJson ? canonical(toJson(value)) : value;
    if (typeof text !== "string" || !text) continue;

    const salt = randomBytes(32);
    detached[name] = textDigest(salt, text);
    attachments.push({ salt: salt.toString("hex"), text });
  }
  return detached;
}
