// The child process that judges and records calls; see docs/spec/guard-protocol.md.
import { spawn, type ChildProcessByStdio } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, writeSync } from "node:fs";
import type { Socket } from "node:net";
import { homedir } from "node:os";
import { delimiter, isAbsolute, join } from "node:path";
import { createInterface } from "node:readline";
import type { Readable, Writable } from "node:stream";
import { fileURLToPath } from "node:url";

const queueBytesMax = 128 << 20;

/** The guard's answer about a call. */
export interface Answer {
  decision: "allow" | "deny" | "wait" | "ready" | "undecided" | "bundle";
  key?: string;
  earlier?: number;
  text?: string;
  reason?: string;
  rule?: string;
  approval?: string;
  warning?: string;
  retryable?: boolean;
}

/** Replaces a leading ~/ by the user's home directory, as a shell does. */
export function expandTilde(path: string): string {
  return path.startsWith("~/") ? join(homedir(), path.slice(2)) : path;
}

/** Returns the command that starts the guard. */
export function findProgram(given?: string): string[] {
  const chosen = given || process.env.BIZRA_GUARD;
  if (chosen) return [expandTilde(chosen)];
  const onPath = (process.env.PATH ?? "").split(delimiter).filter(isAbsolute).map((dir) => join(dir, "bizra-guard"));
  const found = [fileURLToPath(new URL("../bin/bizra-guard", import.meta.url)), ...onPath].find(existsSync);
  return found ? [found] : ["bizra", "guard"];
}

/** Returns what other programs get in place of an invitation. A guard among them finds this agent by it. */
export function withheld(variables: Record<string, string | undefined>): { BIZRA_INVITATION: string } | undefined {
  const line = variables.BIZRA_INVITATION?.trim();
  if (!line?.startsWith("bz1")) return undefined;
  return { BIZRA_INVITATION: "withheld-" + createHash("sha256").update(line).digest("hex").slice(0, 16) };
}

let secret = {}; // the invitation, which only the guard gets

/** Returns the environment of a guard. Only it has the invitation. */
export function guardVariables(): NodeJS.ProcessEnv {
  const replacement = withheld(process.env);
  if (replacement) {
    secret = { BIZRA_INVITATION: process.env.BIZRA_INVITATION };
    Object.assign(process.env, replacement);
  }
  return { ...process.env, ...secret };
}

/** One run of the guard's program. It keeps Node alive only while an answer is due or while it closes. */
export class Child {
  /** False once the child takes no more requests. */
  open = true;
  /** Digests of the prompts that it has got. */
  readonly prompts = new Set<string>();
  #process: ChildProcessByStdio<Writable, Readable, null>;
  #asked = new Map<number, (answer: Answer) => void>();
  #lastID = 0;
  #queue: Buffer[] = [];
  #retry?: NodeJS.Timeout;
  #ended: Promise<unknown>;
  #timeout: number;

  constructor(program: string | undefined, timeout: number, local: boolean) {
    const [command, ...args] = findProgram(program);
    if (local) args.push("--local");
    this.#timeout = timeout;
    // It is detached so that it outlives Ctrl-C. It ends with its input.
    const child = (this.#process = spawn(command, args, { stdio: ["pipe", "pipe", "inherit"], detached: true, env: guardVariables() }));
    this.#ended = new Promise((resolve) => child.on("close", resolve));
    child.on("error", (error) => this.#fail(`did not start (${error.message}). Install bizra, or set BIZRA_GUARD to the path of bizra-guard`));
    child.on("close", (code, signal) => this.#fail(`exited (${signal ?? `exit code ${code}`}). Check stderr, then retry the call`));
    child.stdin.on("error", () => {}); // "close" reports it
    createInterface(child.stdout).on("line", (line) => this.#receive(line));
    for (const handle of [child, child.stdin as Socket, child.stdout as Socket]) handle.unref();
    process.on("beforeExit", this.close).on("exit", this.#flushAtExit);
  }

  /** Sends a request, given as the fields of a JSON object. Every fault is a denial. */
  ask(members: string): Promise<Answer> {
    const id = ++this.#lastID;
    return new Promise((resolve) => {
      const timer = setTimeout(() => this.#fail(`did not respond within ${this.#timeout} ms. Run \`bizra doctor\`, then retry the call`), this.#timeout);
      this.#asked.set(id, (answer) => {
        clearTimeout(timer);
        this.#asked.delete(id);
        resolve(answer);
      });
      this.tell(`"id":${id},${members}`);
    });
  }

  /** Sends a message that has no answer. */
  tell(members: string): void {
    if (!this.open) return process.emitWarning("bizra's guard has exited, so the outcome of a call was not recorded", "BizraWarning");
    this.#queue.push(Buffer.from(`{${members}}\n`));
    this.#flush();
    if (this.#queue.reduce((sum, line) => sum + line.length, 0) > queueBytesMax) this.#fail("is not reading its input. Run `bizra doctor`");
  }

  /** Ends the child's input and waits while it submits its records. In a container, it would otherwise die with Node. */
  close = async (): Promise<void> => {
    this.open = false;
    this.#flush();
    const timer = setTimeout(() => this.#fail("did not exit in time"), this.#timeout);
    await this.#ended;
    clearTimeout(timer);
  };

  #receive(line: string): void {
    try {
      const answer = JSON.parse(line);
      this.#asked.get(answer.id)?.(answer);
    } catch {
      this.#fail("sent an invalid response. Check that the binary is bizra-guard");
    }
  }

  // flush writes what the pipe takes without blocking. It bypasses the stream, because process.exit() drops a stream's buffer.
  #flush = (): void => {
    const input: Writable & { _handle?: { fd: number } } = this.#process.stdin;
    clearTimeout(this.#retry);
    try {
      for (let line; (line = this.#queue[0]); ) {
        const written = input._handle ? writeSync(input._handle.fd, line) : (input.write(line), line.length);
        if (written < line.length) this.#queue[0] = line.subarray(written);
        else this.#queue.shift();
      }
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === "EAGAIN") return void (this.#retry = setTimeout(this.#flush, 1));
      this.#queue = []; // the child has ended, and "close" reports it
    }
    if (!this.open) input.end();
  };

  #flushAtExit = (): void => {
    for (const until = Date.now() + this.#timeout; this.#queue.length > 0 && Date.now() < until; this.#flush()) {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1);
    }
  };

  #fail(what: string): void {
    this.open = false;
    this.#queue = [];
    process.off("beforeExit", this.close).off("exit", this.#flushAtExit);
    if (this.#process.pid) this.#process.kill("SIGKILL"); // its outbox is on disk
    this.#process.stdout.destroy();
    for (const answer of this.#asked.values()) answer({ decision: "deny", reason: `The call did not run, because bizra's guard ${what}.` });
  }
}
