// Check and record the tool calls of an agent. This package has no rules: a child process, bizra-guard, judges each call.
import { setTimeout as sleep } from "node:timers/promises";
import { types } from "node:util";
import { begin, mayRunLater, pollDelays, warnIfUnnamed, type Call, type Declaration } from "./guard.js";

export { ApprovalRequired, Denied, close, configure, currentCall, prompt, session, type Declaration, type RunningCall, type Settings } from "./guard.js";

type Guarded<Result> = 0 extends 1 & Result ? Promise<any>
  : [Result] extends [AsyncGenerator<infer Item, infer Last, infer Sent> | Generator<infer Item, infer Last, infer Sent>] ? AsyncGenerator<Item, Last, Sent>
  : Promise<Awaited<Result>>;

async function whenApproved(attempt: () => Promise<Call>, wait: number): Promise<Call> {
  const deadline = performance.now() + wait;
  const delays = pollDelays();
  for (let first = true; ; first = false) {
    try {
      return await attempt();
    } catch (error) {
      const left = deadline - performance.now();
      if (!mayRunLater(error) || left <= 0) {
        warnIfUnnamed(error);
        throw error;
      }
      if (first) process.emitWarning(error.message, "BizraWarning");
      await sleep(Math.min(delays.next().value, left));
    }
  }
}

/**
 * Returns an asynchronous function that runs `fn` only if the guard allows the call, and records the outcome.
 * Otherwise it throws Denied or ApprovalRequired. A generator is evaluated when its first value is requested.
 * `wait` is how many milliseconds to wait for an approval or to retry a retryable denial.
 *
 * The guard relies on argument names, so pass `fn` a single object. Positional arguments are named "0", "1" and so on.
 */
export function tool<Args extends unknown[], Result>(
  fn: (...args: Args) => Result,
  { name = fn.name, wait = 0, ...declaration }: Declaration & { name?: string; wait?: number } = {},
): (...args: Args) => Guarded<Result> {
  if (!name) throw new TypeError('The function has no name. Give it one: tool(fn, { name: "refund" }).');
  async function call(this: unknown, ...args: Args) {
    const input = args.length === 1 && typeof args[0] === "object" && !Array.isArray(args[0]) && !ArrayBuffer.isView(args[0]) ? args[0] : { ...args };
    return (await whenApproved(() => begin(name, input, declaration), wait)).run(input, () => fn.apply(this, args));
  }
  async function* stream(this: unknown, ...args: Args) {
    return yield* (await call.apply(this, args)) as AsyncGenerator;
  }
  return Object.defineProperty(types.isGeneratorFunction(fn) ? stream : call, "name", { value: name }) as never;
}
