// Signs proofs, submits them to a region, and reads their receipts and bundles. To govern tool calls, you do not need this module.
import { randomBytes, randomUUID } from "node:crypto";
import { existsSync } from "node:fs";
import { homedir } from "node:os";
import { dirname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { detach, signEnvelope, toJson, type Attachment, type Proof } from "./client/envelope.js";
import { AccessEnded, ClientError, ProofDenied, Undecided } from "./client/errors.js";
import { Nodes, type Response } from "./client/http.js";
import { Key } from "./client/key.js";
import { nodeURLs, startRelay, type Relay } from "./client/region.js";
import type { Json } from "./verify/json.js";

export * from "./client/errors.js";
export { Key, type Proof };

const agentPagesMax = 10; // in which a key is looked up
const pageItemsMax = 500;
const waitMillisMax = 25_000; // of one request
const otherProof = "The response is not the receipt for this proof. Is this the address of a bizra node?";

export interface ClientOptions {
  /** URLs of nodes in one region. Default: the region from $BIZRA_INVITATION, $BIZRA_NODE or `bizra up`. */
  nodes?: string | string[];
  /** The agent's key. An invitation supplies its own key. Default: a newly generated key. */
  key?: Key;
  /** Default: the name under which the key is registered. */
  agentID?: string;
  /** Default: $BIZRA_TOKEN. */
  token?: string;
  /** How many times to retry a request that returns no decision. Default: 8. */
  retries?: number;
}

/** The region's decision; see docs/reference/http.md for all fields. A step's receipt can be the parent of later steps. */
export interface Receipt {
  digest: string;
  /** 0 if the region has accepted the proof. */
  code: number;
  /** Set for a call. Run a tool only if it is "allowed": a call that the region only recorded has code 0 too. */
  verdict?: "allowed" | "held" | "denied" | "recorded";
  index: number;
  agent_id: string;
  session: string;
  state: string;
  finality: string;
  [field: string]: unknown;
}

/** Additional step fields; see docs/spec/protocol.md for the full list. */
export interface StepData {
  /** The result of the previous call. If omitted, it is recorded as not reported. */
  previous?: "done" | "failed";
  /** A human-readable description for the audit log. */
  description?: string;
  [field: string]: unknown;
}

interface Policy {
  federation: string;
  region: string;
  policy_hash: string;
  document_digest: string;
}

interface Connection {
  nodes: Nodes;
  key: Key;
  agentID?: string;
  relay?: Relay;
}

/** An agent's connection to a region. It connects on the first request. */
export class Client {
  #connection?: Promise<Connection>;
  #direct?: Connection; // without an invitation
  #token?: string;
  #retries: number;
  #policy?: Policy;

  constructor({ nodes, key, agentID, token, retries = 8 }: ClientOptions = {}) {
    this.#retries = retries;
    if (nodes !== undefined || process.env.BIZRA_INVITATION === undefined) {
      this.#direct = { nodes: new Nodes(nodeURLs(nodes), retries), key: key ?? new Key(), agentID };
      this.#token = (token ?? process.env.BIZRA_TOKEN)?.trim();
    } else if (key || agentID || token) {
      throw new TypeError("BIZRA_INVITATION is set and determines this agent's identity: " +
        "omit key, agentID and token, or specify the nodes to use them with");
    }
  }

  /** Opens a session without a call. The default id is random. */
  open(session: string = randomBytes(8).toString("hex"), data: Record<string, unknown> = {}): Promise<Receipt> {
    return this.record("session.open", { session, ...data });
  }

  /**
   * Submits a tool call. The region derives its effects from `input`. Run the call only if this succeeds.
   * `session` is the receipt of the previous step or the ID of a new session.
   */
  call(session: Receipt | string, tool: string, input?: unknown, data: StepData = {}): Promise<Receipt> {
    const directories = input === undefined ? undefined : workingDirectories();
    const call = { directories, ...described(data), tool, input };
    if (typeof session === "string") return this.record("session.transition", { ...call, session });
    return this.record("session.transition", call, session);
  }

  /** Transitions to a state without a tool call, such as "terminated". */
  step(parent: Receipt, to: string, data: StepData = {}): Promise<Receipt> {
    return this.record("session.transition", { ...described(data), to }, parent);
  }

  /** Signs and submits any action. If the rules have changed, it signs again under the new ones. */
  async record(action: string, data: Record<string, unknown>, parent?: Receipt): Promise<Receipt> {
    try {
      return await this.submit(await this.sign(action, data, parent));
    } catch (error) {
      if (!isPolicyOutdated(error)) throw error;
    }
    return this.submit(await this.sign(action, data, parent));
  }

  /** Signs any action in docs/spec/protocol.md without submitting it. For a step, pass its `parent`. */
  async sign(action: string, data: Record<string, unknown>, parent?: Receipt): Promise<Proof> {
    const policy = await this.#rules();
    const { key } = await this.#connect();
    const agentID = await this.#identify();

    const attachments: Attachment[] = [];
    const place = parent ? { session: parent.session } : { region: policy.region };
    const fields = detach({ ...place, ...data }, ["reason", "input", "directories", "text"], attachments);
    if (fields.meta) fields.meta = detach(fields.meta as Record<string, unknown>, ["description", "rationale"], attachments);

    const opensSession = action === "session.open" || action === "session.transition";
    const stateHash = parent?.digest ?? (opensSession ? policy.document_digest : "");
    const envelope = toJson({
      version: "1.0.0",
      envelope_id: randomUUID(),
      timestamp: new Date().toISOString(),
      nonce: randomBytes(32).toString("hex"),
      sender: { agent_type: "PAT", agent_id: agentID, public_key: key.public },
      payload: { action, data: fields, policy_hash: policy.policy_hash, state_hash: stateHash },
      metadata: { ihsan_score: 1, snr_score: 1, urgency: "REAL_TIME" },
    });
    return signEnvelope(envelope as Map<string, Json>, key, attachments);
  }

  /** Returns the receipt of an accepted proof. It throws ProofDenied, AccessEnded or Undecided. */
  async submit(proof: Proof): Promise<Receipt> {
    try {
      const { nodes } = await this.#connect();
      return acceptedReceipt(await nodes.request("/v1/proofs", this.#token, proof.submission), proof.digest);
    } catch (error) {
      if (isPolicyOutdated(error)) this.#policy = undefined;

      const isFinal = error instanceof ProofDenied || error instanceof AccessEnded;
      throw error instanceof ClientError && !isFinal ? new Undecided(error, proof) : error;
    }
  }

  /** Returns the receipt of a proof in the ledger. Its `code` is not 0 if the region has denied the proof. */
  async receipt(digest: string): Promise<Receipt> {
    const receipt = (await this.#get(`/v1/proofs/${encodeURIComponent(digest)}`)).json();
    if (receipt.digest !== digest) throw new ClientError(otherProof);
    return receipt as Receipt;
  }

  /** Returns the bundle of a proof, for `bizra/verify`. Waits up to `timeout` milliseconds for a certificate. */
  async bundle(proof: Receipt | string, { timeout = 30_000 } = {}): Promise<Uint8Array> {
    const path = `/v1/proofs/${encodeURIComponent(typeof proof === "string" ? proof : proof.digest)}/bundle`;
    const deadline = performance.now() + timeout;
    for (;;) {
      const left = Math.min(Math.max(deadline - performance.now(), 1), waitMillisMax);
      try {
        return (await this.#get(`${path}?wait=attested&timeout=${Math.ceil(left)}ms`)).body;
      } catch (error) {
        if (!(error instanceof ClientError && error.status === 409)) throw error;
      }

      if (performance.now() >= deadline) {
        throw new ClientError(`still not attested after ${timeout} ms: run \`bizra status\` for details. No proof was lost`, 409);
      }
      await sleep(100);
    }
  }

  /** Closes the connections, and releases the lease of a reusable invitation. */
  async close(): Promise<void> {
    const connection = this.#direct ?? (await this.#connection?.catch(() => undefined));
    this.#connection = undefined;
    connection?.nodes.close();
    await connection?.relay?.close();
  }

  async #connect(): Promise<Connection> {
    if (this.#direct) return this.#direct;
    if (this.#connection) return this.#connection;

    const joined = startRelay().then((relay) => {
      const nodes = new Nodes([relay.node], this.#retries, "BIZRA_INVITATION");
      return { nodes, key: Key.load(relay.key), agentID: relay.agent_id, relay };
    });

    // After a failure or the relay's end, the next request starts another one.
    const forget = () => {
      if (this.#connection === joined) this.#connection = undefined;
    };
    joined.then(({ relay }) => relay.ended.then(forget), forget);
    return (this.#connection = joined);
  }

  async #get(path: string): Promise<Response> {
    const { nodes, key } = await this.#connect();
    let response = await nodes.request(path, this.#token);

    // Only readers and the key that signed an entry may see it.
    if ((response.status === 401 || response.status === 403) && path !== "/v1/policy") {
      const { federation, region } = await this.#rules();
      response = await nodes.request(path, key.token(`${federation}/${region}`));
    }
    if (response.status !== 200) throw response.error();
    return response;
  }

  async #rules(): Promise<Policy> {
    const policy = this.#policy ?? (await this.#get("/v1/policy")).json();
    if (!policy.policy_hash) throw new ClientError("The response is not a policy. Is this the address of a bizra node?");
    return (this.#policy = policy as Policy);
  }

  /** Returns the agent's id. An unknown key is looked up again for each proof, because an operator may register it. */
  async #identify(): Promise<string> {
    const connection = await this.#connect();
    const usual = `agent-${connection.key.public.slice(0, 16)}`;

    // A wrong id gets a denial that names the right one, so a failed search need not fail the proof.
    connection.agentID ??= await this.#registeredID(connection.key, usual).catch(() => undefined);
    return connection.agentID ?? usual;
  }

  async #registeredID(key: Key, usual: string): Promise<string | undefined> {
    const agent = await this.#get(`/v1/agents/${usual}`).catch(() => undefined);
    if (agent?.json().public_key === key.public) return usual;

    let after = "";
    for (let pages = 0; pages < agentPagesMax; pages++) {
      const page = (await this.#get(`/v1/agents?limit=${pageItemsMax}${after}`)).json();
      const found = page.agents?.find((one: { public_key: string }) => one.public_key === key.public);
      if (found || !page.next) return found?.agent_id;
      after = `&after=${encodeURIComponent(page.next)}`;
    }
  }
}

function acceptedReceipt(response: Response, digest: string): Receipt {
  const failure = response.error();
  if (failure instanceof AccessEnded) throw failure;

  const receipt = response.json();
  if (Number.isInteger(receipt.code) && receipt.code !== 0 && (receipt.digest || digest) === digest) {
    throw new ProofDenied(receipt, response.status);
  }
  if (response.status !== 200) throw failure;
  if (receipt.digest !== digest || receipt.code !== 0) throw new ClientError(otherProof);
  return receipt as Receipt;
}

// A first call that names an earlier federation document looks like a step of an unknown session.
const isPolicyOutdated = (error: unknown) =>
  error instanceof ProofDenied && (error.members.name === "REJECT_POLICY_MISMATCH" || error.reason === "session-unknown");

function described({ description, ...data }: StepData): Record<string, unknown> {
  return description ? { ...data, meta: { description, ...(data.meta as object) } } : data;
}

/** Returns the directories against which the leader resolves the paths of a call. */
function workingDirectories() {
  const dir = process.cwd();
  const home = homedir();
  for (let at = dir; at !== home && at !== dirname(at); at = dirname(at)) {
    if (existsSync(join(at, ".git"))) return { dir, project: at, home };
  }
  return { dir, project: dir, home };
}
