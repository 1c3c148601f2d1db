// Requests to the nodes of one region. Unlike fetch, node:http reaches Unix sockets and follows no redirect.
import { Agent as HttpAgent, request as httpRequest, type IncomingMessage } from "node:http";
import { Agent as HttpsAgent, request as httpsRequest } from "node:https";
import { setTimeout as sleep } from "node:timers/promises";
import { AccessEnded, ClientError, Unreachable } from "./errors.js";

const responseBytesMax = 8 << 20;
const attemptMillis = 30_000;
const retryAfterMillisMax = 15_000;
const undecidedStatuses = [0, 408, 429, 500, 502, 503, 504];

/** A node's response. The status is 0 if there was none, and the body then says why. */
export class Response {
  constructor(readonly status: number, readonly body: Buffer, readonly retryAfter = "") {}

  json(): Record<string, any> {
    try {
      return Object(JSON.parse(this.body.toString()));
    } catch {
      return {};
    }
  }

  error(): ClientError {
    if (this.status >= 300 && this.status < 400) {
      return new ClientError("unexpected redirect: use the node's direct URL", this.status);
    }

    const problem = this.json();
    const message = problem.detail || this.body.toString("utf8", 0, 240) || `status ${this.status}`;
    return new (problem.type === "urn:bizra:problem:access-ended" ? AccessEnded : ClientError)(message, this.status);
  }

  /** A 429 with a receipt is the region's decision. */
  get isDecided(): boolean {
    return !undecidedStatuses.includes(this.status) || (this.status === 429 && "finality" in this.json());
  }
}

/** The connections to some nodes. Idle ones do not keep Node alive. */
export class Nodes {
  #http = new HttpAgent({ keepAlive: true });
  #https = new HttpsAgent({ keepAlive: true });
  #at = 0;

  /** `where` names the nodes in errors. */
  constructor(private urls: string[], private retries: number, private where = urls.join(", ")) {}

  /** Sends the same bytes to one node after the other, until one decides. */
  async request(path: string, token?: string, body?: string): Promise<Response> {
    for (let attempts = 1; ; attempts++) {
      const at = this.#at;
      const response = await this.#send(this.urls[at], path, token, body)
        .catch((error) => new Response(0, Buffer.from(error.message || error.code)));
      if (response.isDecided) return response;

      this.#at = (at + 1) % this.urls.length;
      if (attempts > this.retries) throw this.#gaveUp(response);
      if (attempts % this.urls.length === 0) await sleep(pause(attempts / this.urls.length, response.retryAfter));
    }
  }

  close(): void {
    this.#http.destroy();
    this.#https.destroy();
  }

  #gaveUp(last: Response): ClientError {
    const failure = last.error();
    if (failure instanceof AccessEnded) return failure;

    const advice = "check that it is running and reachable from this machine";
    return new Unreachable(`the region is not responding: ${advice} (${this.where}: ${failure.message}).`, last.status);
  }

  async #send(node: string, path: string, token?: string, body?: string): Promise<Response> {
    const socketPath = node.startsWith("unix://") ? node.slice("unix://".length) : undefined;
    const url = (socketPath ? "http://localhost" : node.replace(/\/+$/, "")) + path;
    const isSecure = url.startsWith("https:");
    const options = {
      method: body ? "POST" : "GET",
      headers: { "Content-Type": "application/json", ...(token && { Authorization: `Bearer ${token}` }) },
      agent: isSecure ? this.#https : this.#http,
      signal: AbortSignal.timeout(attemptMillis),
      socketPath,
    };
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      (isSecure ? httpsRequest : httpRequest)(url, options, resolve).on("error", reject).end(body);
    });

    const chunks: Buffer[] = [];
    let size = 0;
    for await (const chunk of response) {
      size += chunk.length;
      if (size > responseBytesMax) throw new Error("the response exceeds 8 MiB");
      chunks.push(chunk);
    }
    return new Response(response.statusCode ?? 0, Buffer.concat(chunks), response.headers["retry-after"]);
  }
}

/** Returns the milliseconds to wait after every node has failed `rounds` times. */
function pause(rounds: number, retryAfter: string): number {
  const asked = Math.min(Number(retryAfter) * 1000 || 0, retryAfterMillisMax);
  const backoff = Math.min(50 * 2 ** rounds, 5000) * (0.5 + Math.random() / 2);
  return Math.max(asked, backoff);
}
