// The adapter for the Vercel AI SDK.
import { isDeepStrictEqual, types } from "node:util";
import { asSchema, type Tool, type ToolApprovalStatus, type ToolSet } from "ai";
import { encode } from "./encode.js";
import { ApprovalRequired, begin, check, currentSession, mayRunLater, notePrompt, withdraw, type Call, type Declaration } from "./guard.js";

const allowedMax = 1000; // calls of one tool that are allowed and have not started; an older one is judged again

type Approver = (input: unknown, options: { toolCallId: string; messages: any[]; toolContext: unknown }) => Promise<ToolApprovalStatus>;

/**
 * Guards all tools: `generateText({ model, prompt, ...govern(tools) })`. Also works with streamText and ToolLoopAgent.
 * A call that requires approval ends the run with a "tool-approval-request", whose reason contains the approval command.
 * If the call is still pending when you resume, the run fails with ApprovalRequired. Resume later with the same messages.
 */
export function govern<Tools extends ToolSet>(
  tools: Tools,
  declarations: { [Name in keyof Tools]?: Declaration } = {},
): { tools: Tools; toolApproval: { [Name in keyof Tools]?: Approver } } {
  const unknown = Object.keys(declarations).filter((name) => !Object.hasOwn(tools, name));
  if (unknown.length > 0) throw new TypeError(`Declarations refer to unknown tools: ${unknown.join(", ")}.`);
  const guarded: Record<string, Tool> = { ...tools }, toolApproval: Record<string, Approver> = {}, others = [];
  for (const [name, tool] of Object.entries(guarded)) {
    if (!tool.execute || tool.isProviderExecuted) others.push(name);
    else [guarded[name], toolApproval[name]] = governTool(name, tool, declarations[name]);
  }
  if (others.length > 0) process.emitWarning(`bizra does not govern these tools, because the provider or the client runs them: ${others.join(", ")}`, "NotGuardedWarning");
  return { tools: guarded as Tools, toolApproval: toolApproval as never };
}

const isAsyncIterable = (value: unknown): value is AsyncIterable<unknown> => Symbol.asyncIterator in Object(value);

const partsOf = (messages: any[]): any[] => messages.flatMap((message) => message.content);

const questionsIn = (messages: any[]) => partsOf(messages).filter((part) => part.type === "tool-approval-request" && !part.isAutomatic);

const isAnswered = (question: any, approved: boolean, messages: any[]) =>
  partsOf(messages).some((part) => part.approvalId === question.approvalId && part.approved === approved);

/** Reports whether the run begins with the application's approval of a call. */
const isResumed = (toolCallId: string, messages: any[]) =>
  questionsIn(messages).some((question) => question.toolCallId === toolCallId && isAnswered(question, true, messages.slice(-1)));

const hasRejection = (messages: any[]) => questionsIn(messages).some((question) => isAnswered(question, false, messages));

/** Names the arguments that have their default value. The gateway has seen the call as the model wrote it, perhaps without these. */
async function defaultsIn(input: unknown, tool: Tool): Promise<string[]> {
  const { properties = {} } = await asSchema(tool.inputSchema).jsonSchema;
  const values = Object(input);
  return Object.keys(values).filter((name) => isDeepStrictEqual(values[name], Object(properties[name]).default));
}

function governTool(name: string, tool: Tool, declaration?: Declaration): [Tool, Approver] {
  const allowed = new Map<string, Call>();
  const judge = async (input: unknown) => begin(name, input, declaration, { defaults: await defaultsIn(input, tool) });
  const keyOf = (toolCallId: string, input: unknown) => JSON.stringify([currentSession(), toolCallId, encode(input, false)]);

  // Such a function can stream only if execute calls it at once.
  const mayReturnStream = !types.isAsyncFunction(tool.execute) && !types.isGeneratorFunction(tool.execute);

  const approve: Approver = async (input, { toolCallId, messages, toolContext: context }) => {
    for (const part of partsOf(messages.filter(({ role }) => role === "user" || role === "system"))) notePrompt(part.text ?? part);

    const resumed = isResumed(toolCallId, messages);
    const own = tool.needsApproval;
    const toolAsks = !resumed && (typeof own === "function" ? await own(input, { toolCallId, messages, context }) : own);

    // The AI SDK tells no tool of a rejection. A repeat must not run with the signature of the rejected call.
    if (!resumed && hasRejection(messages)) await withdraw(name, input, declaration);
    try {
      const key = keyOf(toolCallId, input);
      allowed.get(key)?.abandon("its run ended");
      allowed.delete(key);

      // The run may still end before execute, so the call begins as late as possible. But only here can it pause for a limit.
      const ready = await check(name, input, declaration, { defaults: await defaultsIn(input, tool) });
      if (toolAsks) return "user-approval";
      if (!ready || (mayReturnStream && !resumed)) allowed.set(key, await judge(input));
      if (allowed.size > allowedMax) allowed.delete(allowed.keys().next().value!);
      return "not-applicable";
    } catch (error) {
      // A resumed run cannot pause. Any status would give the call a result, and its pause would be lost.
      if (resumed && mayRunLater(error)) throw error;
      return { type: error instanceof ApprovalRequired ? "user-approval" : "denied", reason: (error as Error).message };
    }
  };

  // The AI SDK runs every call that the message history calls approved. So execute needs the guard's own answer, and uses it once.
  const execute: Tool["execute"] = (input, options) => {
    const run = (call: Call) => call.run(input, () => tool.execute!(input, options), isAsyncIterable);
    const key = keyOf(options.toolCallId, input), call = allowed.get(key);
    allowed.delete(key);
    if (call) return run(call);

    options.abortSignal?.throwIfAborted();
    if (types.isGeneratorFunction(tool.execute)) return (async function* () { yield* (await judge(input).then(run)) as AsyncGenerator; })();
    return judge(input).then(run).then(async (result) => {
      if (isAsyncIterable(result)) for await (result of result); // it is too late to stream, and the last value is the output
      return result;
    });
  };
  return [{ ...tool, execute } as Tool, approve];
}
