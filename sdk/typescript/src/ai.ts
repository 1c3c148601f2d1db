// The adapter for the Vercel AI SDK.
import { isDeepStrictEqual, types } from "node:util";
import { asSchema, type Tool, type ToolApprovalConfiguration, type ToolApprovalStatus, type ToolSet } from "ai";
import { hasRejection, isResumed, latestRejections, partsOf, scopeOf, withScope } from "./ai/history.js";
import { seenOf, trackGenerated } from "./ai/schema.js";
import { encode } from "./encode.js";
import { ApprovalRequired, begin, check, currentSession, mayRunLater, notePrompt, warnIfUnnamed, withdraw, type Call, type Declaration } from "./guard.js";

const allowedMax = 1000; // calls of one tool that are allowed and have not started; an older one is judged again

type CallOptions = { toolCallId: string; messages: any[]; toolContext?: unknown };

/** Returns the stricter of bizra's decision and `own`, which is the application's. */
type Approver = (input: unknown, options: CallOptions, own: ToolApprovalStatus) => Promise<ToolApprovalStatus>;

type OnStart = (event: { messages?: any[] }) => Promise<void>;

/** The settings that {@link govern} returns. The application keeps `onStart` and `onLanguageModelCallStart` for itself. */
export interface Governed<Tools extends ToolSet> {
  tools: Tools;
  toolApproval: ToolApprovalConfiguration<Tools, any>;
  experimental_onStart: OnStart;
  experimental_onLanguageModelCallStart: OnStart;
}

/**
 * Guards all tools: `generateText({ model, prompt, ...govern(tools) })`. Also works with streamText and ToolLoopAgent.
 * A call that requires approval ends the run with a "tool-approval-request", whose reason contains the approval command.
 * If the call is still pending when you resume, the run fails with ApprovalRequired. Resume later with the same messages.
 * Pass the application's own `toolApproval` here instead of to the AI SDK. The stricter decision wins.
 */
export function govern<Tools extends ToolSet>(
  tools: Tools,
  declarations: { [Name in keyof Tools]?: Declaration } = {},
  options: { toolApproval?: ToolApprovalConfiguration<NoInfer<Tools>, any> } = {},
): Governed<Tools> {
  const unknown = Object.keys(declarations).filter((name) => !Object.hasOwn(tools, name));
  if (unknown.length > 0) throw new TypeError(`Declarations refer to unknown tools: ${unknown.join(", ")}.`);
  const guarded: Record<string, Tool> = { ...tools }, approvers: Record<string, Approver> = {}, others = [];
  for (const [name, tool] of Object.entries(guarded)) {
    if (!tool.execute || tool.isProviderExecuted) others.push(name);
    else [guarded[name], approvers[name]] = governTool(name, tool, declarations[name]);
  }
  if (others.length > 0) process.emitWarning(`bizra does not govern these tools, because the provider or the client runs them: ${others.join(", ")}`, "NotGuardedWarning");

  const toolApproval = combineApprovals(tools, approvers, options.toolApproval as never);

  // The AI SDK tells no tool of a rejection, but the resumed run begins with it. An application's own callback replaces
  // the alias of the same name, so there are two.
  const revoke: OnStart = async ({ messages = [] }) => {
    for (const { question, call, scope } of latestRejections(messages)) {
      if (!Object.hasOwn(approvers, call.toolName)) continue;
      for (const input of await inputsOf(call, question, guarded[call.toolName])) {
        await withdraw(call.toolName, input, declarations[call.toolName], { scope });
      }
    }
  };
  return { tools: guarded as Tools, toolApproval: toolApproval as never, experimental_onStart: revoke, experimental_onLanguageModelCallStart: revoke };
}

/** Returns the inputs that a paused call may have had. A serialized history has lost what the schema made, such as a decimal. */
async function inputsOf(call: { input: unknown }, question: { inputSchemaInput?: unknown }, tool: Tool): Promise<unknown[]> {
  if (question.inputSchemaInput === undefined) return [call.input];

  const validated = await asSchema(tool.inputSchema).validate?.(question.inputSchemaInput);
  return validated?.success ? [call.input, seenOf(validated.value)] : [call.input];
}

/**
 * Returns a toolApproval that asks the application first and then bizra. It has the same form as the application's,
 * because the AI SDK passes other arguments to one function for all tools than to the function of one tool.
 */
function combineApprovals(
  tools: ToolSet,
  approvers: Record<string, Approver>,
  own: ToolApprovalConfiguration<ToolSet, unknown> | undefined,
): ToolApprovalConfiguration<ToolSet, unknown> {
  if (typeof own === "function") {
    return async (options) => {
      const { toolName, toolCallId, input } = options.toolCall;
      const status = await own(options);
      if (!Object.hasOwn(approvers, toolName)) return status;
      return approvers[toolName](input, { toolCallId, messages: options.messages }, status);
    };
  }

  const combined = { ...own };
  for (const [name, approve] of Object.entries(approvers)) {
    // As in the AI SDK, the application's setting for a tool replaces the tool's needsApproval.
    const setting = own && Object.hasOwn(own, name) ? own[name] : undefined;
    const decide = setting ?? ((input: unknown, options: CallOptions) => askTool(tools[name], input, options));
    combined[name] = async (input, options) =>
      approve(input, options, typeof decide === "function" ? await decide(input, options) : decide);
  }
  return combined;
}

/** Returns the status that a tool's needsApproval asks for. */
async function askTool(tool: Tool, input: unknown, options: CallOptions): Promise<ToolApprovalStatus> {
  const { toolCallId, messages, toolContext: context } = options;
  const own = tool.needsApproval;
  const asks = typeof own === "function" ? await own(input, { toolCallId, messages, context }) : own;
  return asks ? "user-approval" : "not-applicable";
}

const isAsyncIterable = (value: unknown): value is AsyncIterable<unknown> => Symbol.asyncIterator in Object(value);

/** Names the arguments that have their default value. The gateway has seen the call as the model wrote it, perhaps without these. */
async function defaultsIn(input: unknown, tool: Tool): Promise<string[]> {
  const { properties = {} } = await asSchema(tool.inputSchema).jsonSchema;
  const values = Object(input);
  return Object.keys(values).filter((name) => isDeepStrictEqual(values[name], Object(properties[name]).default));
}

function governTool(name: string, tool: Tool, declaration?: Declaration): [Tool, Approver] {
  const allowed = new Map<string, Call>();
  const judge = async (input: unknown, scope: string) => begin(name, input, declaration, { scope, defaults: await defaultsIn(input, tool) });
  const keyOf = (scope: string, toolCallId: string, input: unknown) => JSON.stringify([currentSession(), scope, toolCallId, encode(input, false)]);

  // Such a function can stream only if execute calls it at once.
  const mayReturnStream = !types.isAsyncFunction(tool.execute) && !types.isGeneratorFunction(tool.execute);

  const approve: Approver = async (given, { toolCallId, messages }, own) => {
    const input = seenOf(given);
    for (const part of partsOf(messages.filter(({ role }) => role === "user" || role === "system"))) notePrompt(part.text ?? part);

    const resumed = isResumed(toolCallId, messages);
    const scope = scopeOf(messages);
    const ownType = typeof own === "object" ? own?.type : own;

    // The AI SDK tells no tool of a rejection. A repeat must not run with the signature of the rejected call.
    if (resumed ? ownType === "denied" : hasRejection(messages)) await withdraw(name, input, declaration, { scope });
    if (ownType === "denied") return own;

    try {
      const key = keyOf(scope, toolCallId, input);
      allowed.get(key)?.abandon("its run ended");
      allowed.delete(key);

      // The run may still end before execute, so the call begins as late as possible. But only here can it pause for a limit.
      const ready = await check(name, input, declaration, { scope, defaults: await defaultsIn(input, tool) });
      if (ownType === "user-approval" && !resumed) return own;
      if (!ready || (mayReturnStream && !resumed)) allowed.set(key, await judge(input, scope));
      if (allowed.size > allowedMax) allowed.delete(allowed.keys().next().value!);
      return own;
    } catch (error) {
      // A resumed run cannot pause. Any status would give the call a result, and its pause would be lost.
      if (resumed && mayRunLater(error)) throw error;
      const reason = (error as Error).message || String(error);
      return error instanceof ApprovalRequired ? { type: "user-approval", reason: withScope(reason, scope) } : { type: "denied", reason };
    }
  };

  // The AI SDK runs every call that the message history calls approved. So execute needs the guard's own answer, and uses it once.
  const execute: Tool["execute"] = (given, options) => {
    const input = seenOf(given);
    const run = (call: Call) => call.run(seenOf(given), () => tool.execute!(given, options), isAsyncIterable, options.abortSignal);
    const scope = scopeOf(options.messages ?? []);
    const key = keyOf(scope, options.toolCallId, input), call = allowed.get(key);
    allowed.delete(key);
    if (call) return run(call);

    options.abortSignal?.throwIfAborted();

    // It is too late to pause, so the model gets the reason as an error.
    const judgeAndRun = () => judge(input, scope).then(run, (error) => {
      warnIfUnnamed(error, scope);
      throw error;
    });
    if (types.isGeneratorFunction(tool.execute)) return (async function* () { yield* (await judgeAndRun()) as AsyncGenerator; })();
    return judgeAndRun().then(async (result) => {
      if (isAsyncIterable(result)) for await (result of result); // it is too late to stream, and the last value is the output
      return result;
    });
  };
  return [{ ...tool, inputSchema: trackGenerated(tool.inputSchema), execute } as Tool, approve];
}
