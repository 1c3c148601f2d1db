// Submits a tool call through a client that was generated from openapi.json. docs/reference/http.md says how.
//
// usage: node generated.mjs KEY_FILE AGENT_ID
//
// KEY_FILE is from `openssl genpkey -algorithm ed25519`. BIZRA_NODE names the node, and BIZRA_TOKEN has its token.
import { createPrivateKey, createPublicKey, randomBytes, randomUUID, sign } from "node:crypto";
import { readFileSync } from "node:fs";
import { blake3 } from "@noble/hashes/blake3.js";
import createClient from "openapi-fetch";
import type { components, paths } from "./api.js";

type Schemas = components["schemas"];

const [keyFile, agentID] = process.argv.slice(2);
const key = createPrivateKey(readFileSync(keyFile));
const api = createClient<paths>({
  baseUrl: process.env.BIZRA_NODE,
  headers: { Authorization: `Bearer ${process.env.BIZRA_TOKEN}` },
  redirect: "error",
});

// This order of fields is right unless their names are numbers or have characters beyond U+FFFF.
function canonical(value: unknown): string {
  const sorted = (_: string, item: unknown) =>
    item?.constructor === Object ? Object.fromEntries(Object.entries(item).sort(([a], [b]) => (a < b ? -1 : 1))) : item;
  return JSON.stringify(value, sorted).replace(/[^ -~]/g, (c) => "\\u" + c.charCodeAt(0).toString(16).padStart(4, "0"));
}

function signed(payload: Schemas["Payload"]): Schemas["Envelope"] {
  const publicKey = createPublicKey(key).export({ format: "der", type: "spki" }).subarray(-32);
  const envelope: Omit<Schemas["Envelope"], "signature"> = {
    version: "1.0.0",
    envelope_id: randomUUID(),
    timestamp: new Date().toISOString(),
    nonce: randomBytes(32).toString("hex"),
    sender: { agent_type: "PAT", agent_id: agentID, public_key: publicKey.toString("hex") },
    payload,
    metadata: { ihsan_score: 1, snr_score: 1, urgency: "REAL_TIME" },
  };

  const digest = blake3(Buffer.from("bizra-pci-v1:" + canonical(envelope)));
  const value = sign(null, digest, key).toString("hex");
  return { ...envelope, signature: { algorithm: "ed25519", signed_fields: Object.keys(envelope), value } };
}

const { data: policy, error } = await api.GET("/v1/policy");
if (!policy) throw new Error(JSON.stringify(error));

const submitted = await api.POST("/v1/proofs", {
  body: signed({
    action: "session.transition",
    data: { region: policy.region, session: randomUUID(), tool: "get_order", input: { order: "A-1042" } },
    policy_hash: policy.policy_hash,
    state_hash: policy.document_digest,
  }),
});
if (typeof submitted.data !== "object" || !("digest" in submitted.data)) throw new Error(JSON.stringify(submitted.error));

const { data: receipt } = await api.GET("/v1/proofs/{id}", { params: { path: { id: submitted.data.digest } } });
console.log(receipt?.name, receipt?.state, receipt?.agent_id);
