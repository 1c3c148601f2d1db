// Finds the region of a client. No setting that is present is ever passed over for another one.
import { spawn } from "node:child_process";
import { existsSync } from "node:fs";
import type { Socket } from "node:net";
import { homedir } from "node:os";
import { join, resolve } from "node:path";
import { expandTilde, findProgram, guardVariables } from "../child.js";
import { Unreachable } from "./errors.js";
import { Response } from "./http.js";

/** Returns the given URLs, else those in $BIZRA_NODE, else the socket of `bizra up`. */
export function nodeURLs(given?: string | string[]): string[] {
  const nodes = given ?? process.env.BIZRA_NODE;
  if (nodes === undefined) {
    // Release 0.1.0 may have created a home in a directory named ~.
    const home = process.env.BIZRA_HOME || join(homedir(), ".bizra");
    const socket = [home, expandTilde(home)].map((dir) => resolve(dir, "node.sock")).find(existsSync);
    if (socket) return [`unix://${socket}`];
    throw new TypeError("no region is configured: set BIZRA_INVITATION to a code from `bizra invite agent`, " +
      "set BIZRA_NODE to the URL of a node, or run `bizra up`");
  }

  const urls = (typeof nodes === "string" ? nodes.split(",") : nodes).map((url) => url.trim());
  if (urls.length && urls.every((url) => /^(https?:\/\/|unix:\/\/\/)./.test(url))) return urls;
  throw new TypeError(`${given === undefined ? "BIZRA_NODE" : "nodes"} is empty or not a URL: ` +
    "expected a URL like https://eu1.example.org:8420 or unix:///path/to/socket");
}

/** The child process `bizra-guard --connect`. It has joined with the invitation, and serves the region at `node`. */
export interface Relay {
  node: string;
  /** The path of the agent's key. */
  key: string;
  agent_id: string;
  ended: Promise<unknown>;
  /** Ends the child, which releases the lease. */
  close(): Promise<void>;
}

/** Starts a relay, and waits until it has joined. It does not keep Node alive, and ends with its input. */
export async function startRelay(): Promise<Relay> {
  const [command, ...args] = findProgram();
  // It is detached so that it outlives Ctrl-C.
  const child = spawn(command, [...args, "--connect"], { stdio: ["pipe", "pipe", "inherit"], detached: true, env: guardVariables() });
  let fault = "see stderr, and check that it is up to date";
  const ended = new Promise((resolve) => child.on("exit", resolve).on("error", resolve));
  child.on("error", (error) => (fault = `${error.message}. Install bizra, or set BIZRA_GUARD to the path of bizra-guard`));
  child.stdin.on("error", () => {}); // it has ended already

  const close = async () => {
    child.ref();
    child.stdin.end();
    await ended;
  };

  let line = Buffer.alloc(0);
  for await (const chunk of child.stdout) {
    line = Buffer.concat([line, chunk]);
    if (line.includes("\n")) break;
  }

  const greeting = new Response(0, line).json();
  if (!greeting.node) {
    await close();
    const failure = new Response(greeting.status ?? 0, greeting.detail ? line : Buffer.from(`${command} did not connect: ${fault}`)).error();
    throw failure.status === 503 ? new Unreachable(failure.message, failure.status) : failure;
  }

  child.unref();
  (child.stdin as Socket).unref();
  return { node: greeting.node, key: greeting.key, agent_id: greeting.agent_id, ended, close };
}
