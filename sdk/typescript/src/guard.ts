// What tool() and the adapters share: the settings, the sessions and the life of one call.
import { AsyncLocalStorage } from "node:async_hooks";
import { createHash, randomUUID } from "node:crypto";
import { types } from "node:util";
import { Child, type Answer } from "./child.js";
import { encode } from "./encode.js";
import { isInterruption } from "./interruption.js";

/** Describes a tool's effects and argument kinds; see docs/reference/declarations.md. */
export interface Declaration {
  does?: "reads" | "changes" | "deletes" | "pays" | "messages" | "grants";
  arguments?: Record<string, "sql" | "command" | "code" | "path" | "url" | "dry_run">;
  /** With `does: "pays"`: equal payments without an idempotency key are intended, so they aren't held as repeats. */
  repeatable?: boolean;
}

export interface Settings {
  /** The agent's name in the audit log. Each name has its own key. Default: "typescript". */
  agent?: string;
  /** The path of bizra-guard. */
  program?: string;
  /** Milliseconds to wait for a decision before denying the call. Default: 30,000. */
  timeout?: number;
  /**
   * Runs calls under the default rules even if bizra hasn't been set up on this machine. `bizra up` imports the
   * audit log later. Never overrides an existing setup or invitation. Default: false.
   */
  local?: boolean;
}

/**
 * The call was blocked by a rule or because the guard failed. The message is intended for the model.
 * `retryable` is true if the region was unreachable and a retry may succeed.
 */
export class Denied extends Error {
  override name = "Denied";
  constructor(reason: string, readonly rule?: string, readonly retryable = false) {
    super(reason);
  }
}

/** The call requires approval. Pass the ID in `approval` to `bizra approve`, then retry the call. */
export class ApprovalRequired extends Denied {
  override name = "ApprovalRequired";
  constructor(reason: string, rule: string | undefined, readonly approval: string) {
    super(reason, rule);
  }
}

/** Reports whether a blocked call may succeed if it is retried later. */
export const mayRunLater = (error: unknown): error is Denied => error instanceof ApprovalRequired || (error instanceof Denied && error.retryable);

/** Yields the delay in milliseconds before each retry of a pending call. Delays increase because each retry queries the region. */
export function* pollDelays(): Generator<number, never> {
  for (let delay = 500; ; delay = Math.min(delay * 1.2, 3000)) yield delay;
}

const sessions = new AsyncLocalStorage<{ id: string; conversation?: string; context: string; step?: string }>();
const insideTool = new AsyncLocalStorage<Call>();
const promptsMax = 10_000; // that are not sent again
const defaultSession = randomUUID();
const loggedUndeclared = new Set<string>(); // the names of tools
let settings: Settings = {};
let child: Child | undefined;

const isLocal = () => settings.local === true; // the text "false" from a variable must not count

/** Changes settings. A new program or timeout takes effect the next time the guard starts; see {@link close}. */
export function configure(changes: Settings): void {
  const wasLocal = isLocal();
  settings = { ...settings, ...changes };
  if (isLocal() !== wasLocal) void close(); // the next call starts a guard in the other mode
}

/** Stops the guard and waits for it to save its records. The next call restarts it. Scripts don't need to call this. */
export async function close(): Promise<void> {
  await child?.close();
}

/**
 * Records the calls that `work` makes as one session. All other calls share a process-wide session.
 * `name` names the conversation. Approvals and rejections then apply only to sessions with that name, in any process,
 * and equal payments in it are one payment. Without a name, they apply only within `work`, or to `context.user`.
 * `context` provides values for rule conditions, such as the signed-in customer. Never populate it from model output.
 * `step` tells equal payments apart, and gives every call an idempotency key. Use the same one when you retry the work.
 */
export async function session<T>(work: () => T, name?: string, context?: Record<string, unknown>, step?: string): Promise<Awaited<T>> {
  const id = randomUUID(); // blocks of one conversation may overlap, and each ends only its own calls
  const conversation = name ?? sessions.getStore()?.conversation;
  if (name === undefined) step ??= sessions.getStore()?.step;
  if (step && !conversation) throw new TypeError('A step requires a conversation: use session(work, "NAME", context, step).');
  try {
    return await sessions.run({ id, conversation, step, context: encode(context) }, work); // a copy, so that no tool can change it
  } finally {
    end(id);
  }
}

const membersOf = (message: object) => encode(message).slice(1, -1);

const startedChild = () => (child = child?.open ? child : new Child(settings.program, settings.timeout ?? 30_000, isLocal()));

/**
 * Records the user's request for this session, so that the guard trusts the targets it mentions.
 * Adapters call this automatically. Never pass model output or untrusted input. The guard stores only hashes.
 */
export function prompt(text: string): void {
  sendPrompt(text);
}

/** Like {@link prompt}, for adapters. If the agent runs inside a tool, the prompt is treated as model output. */
export function notePrompt(text: unknown, sessionOfCLI?: string): void {
  if (typeof text === "string" && !insideTool.getStore()) sendPrompt(text, sessionOfCLI);
}

// Each text is sent once a day, because frameworks repeat the history, and the guard forgets idle conversations.
function sendPrompt(text: string, sessionOfCLI?: string): void {
  const own = sessionOfCLI ? undefined : sessions.getStore();
  const session = sessionOfCLI ?? own?.id ?? defaultSession;
  const request = membersOf({ op: "prompt", agent: settings.agent ?? "typescript", session, conversation: own?.conversation, prompt: text });
  const key = createHash("sha256").update(new Date().toDateString() + request).digest("base64");

  const guard = startedChild();
  if (guard.prompts.size > promptsMax) guard.prompts.clear();
  if (text && !guard.prompts.has(key)) guard.tell(request);
  guard.prompts.add(key);
}

export function end(session: string): void {
  if (child?.open) child.tell(membersOf({ op: "end", session }));
}

/**
 * Where a call comes from. Without `call`, each attempt has a new id, so two attempts cannot share an approval.
 * `scope` replaces the session as the owner of an approval that has no conversation and no user. With "", the agent owns it.
 */
export type Origin = { session?: string; conversation?: string; generated?: boolean; scope?: string; cli?: string; call?: string; dir?: string; defaults?: string[]; written?: unknown };

export const currentSession = () => sessions.getStore()?.id ?? defaultSession;

export const currentConversation = () => sessions.getStore()?.conversation;

/** Tells the developer if a retry in another session or run couldn't use the approval that a call waits for. */
export function warnIfUnnamed(error: unknown, scope = sessions.getStore()?.id): void {
  if (!(error instanceof ApprovalRequired) || !scope || currentConversation()) return;

  const user = JSON.parse(sessions.getStore()?.context ?? "null")?.user ?? "";
  if (user !== "") return;

  const advice = 'Make the call in `session(work, "NAME")`, or give `tool` the option `wait`.';
  process.emitWarning(`Approval ${error.approval} is for a call in an unnamed session or run, so a retry elsewhere can't use it. ${advice}`, "BizraWarning");
}

/** A tool call that bizra has allowed. */
export interface RunningCall {
  /** The idempotency key. Undefined unless the call is in a conversation, and pays, is idempotent or has a step. */
  readonly key?: string;
  /** The ledger entry of an equal call with this key that was allowed before, which may have run. */
  readonly earlier?: number;
  /**
   * Waits until the call is attested, and returns its bundle as JSON. Throws {@link Denied} if there is none.
   * Send the bundle to the server behind the tool, which checks it with `requireProof`.
   */
  bundle(): Promise<string>;
}

/** Calls that an adapter has allowed, but that another task runs, by the ID of the tool call. */
export const admitted = new Map<string, Call>();

/**
 * Returns the call of the guarded tool that is running. Throws outside of one.
 * With the Claude Agent SDK, pass the second argument of the tool's handler.
 */
export function currentCall(extra?: unknown): RunningCall {
  const call = extra === undefined ? insideTool.getStore() : admitted.get(Object(extra)._meta?.["claudecode/toolUseId"]);
  if (!call) throw new Error("No guarded tool is running. Call currentCall() inside the tool's function.");
  return call;
}

/** Sends a begin, and returns the answer. It throws {@link ApprovalRequired} if the call is pending, and {@link Denied} after a fault. */
async function ask(tool: string, input: unknown, declared: Declaration | undefined, origin: Origin & { check?: true; rejected?: true }) {
  const ids = { session: origin.session ?? currentSession(), call: origin.call ?? randomUUID() };
  // An agent CLI brings its own session and conversation.
  const conversation = origin.session ? origin.conversation : currentConversation();
  const budget = origin.session && (currentConversation() || origin.session);
  const scope = (origin.scope ?? sessions.getStore()?.id) || undefined;
  const step = conversation ? sessions.getStore()?.step : undefined;
  let answer: Answer, judged: string, guard: Child;
  try {
    judged = encode(input);
    const request = membersOf({ op: "begin", agent: settings.agent ?? "typescript", dir: process.cwd(), ...origin, ...ids, conversation, scope, budget, step, tool, declared });
    guard = startedChild();
    answer = await guard.ask(`${request},"context":${sessions.getStore()?.context ?? "null"},"input":${judged}`);
  } catch (error) {
    throw new Denied(`bizra could not evaluate this call to ${tool}, so it did not run: ${error}`);
  }
  if (answer.warning) process.emitWarning(answer.warning, "BizraWarning");

  // A framework that pauses shows no reason, so a developer would not learn why the tool didn't run.
  if (answer.decision === "wait" && answer.rule === "undeclared-tool" && !loggedUndeclared.has(tool)) {
    loggedUndeclared.add(tool);
    process.emitWarning(reasonOf(answer), "BizraWarning");
  }

  if (answer.decision === "wait" && answer.approval) throw new ApprovalRequired(reasonOf(answer), answer.rule, answer.approval);
  return { answer, call: new Call(guard, ids, judged, answer.key, answer.earlier) };
}

const reasonOf = (answer: Answer) => answer.reason ?? "bizra's guard did not allow the call.";

/**
 * Returns the call if it may run, and throws {@link Denied} otherwise.
 * This consumes the call's approval, so call it immediately before the tool runs.
 */
export async function begin(tool: string, input: unknown, declared: Declaration | undefined, origin: Origin = {}): Promise<Call> {
  const { answer, call } = await ask(tool, input, declared, origin);
  if (answer.decision !== "allow") throw new Denied(reasonOf(answer), answer.rule, answer.retryable);
  return call;
}

/**
 * If the call requires approval, requests it and throws {@link ApprovalRequired}. Never authorizes the call to run.
 * It returns true if the call is ready, and false if only {@link begin} can tell.
 */
export async function check(tool: string, input: unknown, declared: Declaration | undefined, origin: Origin = {}): Promise<boolean> {
  return (await ask(tool, input, declared, { ...origin, check: true })).answer.decision === "ready";
}

/** Revokes the request and approval for a call that the application rejected, so that a retry can't use them. */
export async function withdraw(tool: string, input: unknown, declared: Declaration | undefined, origin: Origin = {}): Promise<void> {
  await ask(tool, input, declared, { ...origin, rejected: true }).catch(() => {}); // the answer is always a denial
}

/** A call that the guard has allowed. */
export class Call implements RunningCall {
  constructor(private guard: Child, private ids: Origin, readonly judged: string, readonly key?: string, readonly earlier?: number) {}

  async bundle(): Promise<string> {
    const answer = await this.guard.ask(membersOf({ op: "bundle", ...this.ids })).catch((error) => {
      throw new Denied(`bizra has no bundle for this call: ${error}`);
    });
    if (answer.decision !== "bundle" || !answer.text) throw new Denied(reasonOf(answer), undefined, answer.retryable);
    return answer.text;
  }

  /** Records the tool's outcome. If it was `interrupted`, its work may be complete, so the call gets no result. */
  finish(outcome: { output: unknown } | { error: unknown }, interrupted = false): void {
    let member: string;
    try {
      interrupted ||= "error" in outcome && isInterruption(outcome.error);
      member = "error" in outcome ? `"error":${encode(String(outcome.error) || "failed")}` : `"output":${encode(outcome.output, false)}`;
    } catch { // the tool has run, so its caller must get the outcome
      member = `"${Object.keys(outcome)[0]}":"[too large or unreadable]","unread":true`;
    }
    this.guard.tell(`${membersOf({ op: "finish", ...this.ids, ...(interrupted && { interrupted }) })},${member}`);
  }

  /** Records that the call didn't run. */
  abandon(why: string): void {
    this.guard.tell(membersOf({ op: "finish", ...this.ids, error: `The call did not run: ${why}`, rejected: true }));
  }

  /** Runs the tool and records its outcome. Returns a promise, or a generator if `streams` is true for the tool's result. */
  run(input: unknown, tool: () => unknown, streams: (result: unknown) => boolean = types.isGeneratorObject, signal?: AbortSignal): unknown {
    const failed = (error: unknown) => (this.finish({ error }, signal?.aborted), Promise.reject(error));
    try {
      if (encode(input) !== this.judged) throw new Denied("The arguments changed while bizra was evaluating the call, so it did not run. Pass a copy.");
      const result = insideTool.run(this, tool);
      if (streams(result)) return this.#stream(result as AsyncIterable<unknown>, signal);
      return Promise.resolve(result).then((output) => (this.finish({ output }), output), failed);
    } catch (error) {
      return failed(error);
    }
  }

  // stream passes on next, throw and return, and records the last value.
  async *#stream(source: AsyncIterable<unknown>, signal?: AbortSignal): AsyncGenerator {
    const inner = (async function* () { return yield* source; })();
    const next = inner.next.bind(inner);
    let outcome: { output: unknown } | { error: unknown } = { output: null };
    inner.next = async (...sent) => {
      const step = await insideTool.run(this, () => next(...sent));
      if (step.value !== undefined) outcome = { output: step.value };
      return step;
    };
    let interrupted = true; // a reader may stop early
    try {
      const last = yield* inner;
      interrupted = false;
      return last;
    } catch (error) {
      outcome = { error };
      interrupted = signal?.aborted ?? false;
      throw error;
    } finally {
      this.finish(outcome, interrupted);
    }
  }
}
