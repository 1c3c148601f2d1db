// The adapter for the Vercel AI SDK.
import { isDeepStrictEqual, types } from "node:util";
import { asSchema, type Tool, type ToolApprovalStatus, type ToolSet } from "ai";
import { encode } from "./encode.js";
import { ApprovalRequired, begin, notePrompt, reject, type Call, type Declaration } from "./guard.js";

const allowedMax = 1000; // calls of one tool that are allowed and have not started; an older one is judged again

type Approver = (input: unknown, options: { toolCallId: string; messages: any[]; toolContext: unknown }) => Promise<ToolApprovalStatus>;

/**
 * Governs all tools: `generateText({ model, prompt, ...govern(tools) })`, and likewise streamText and ToolLoopAgent.
 * A call that needs a person ends the run with a "tool-approval-request", whose reason has the command to approve it.
 */
export function govern<Tools extends ToolSet>(
  tools: Tools,
  declarations: { [Name in keyof Tools]?: Declaration } = {},
): { tools: Tools; toolApproval: { [Name in keyof Tools]?: Approver } } {
  const unknown = Object.keys(declarations).filter((name) => !Object.hasOwn(tools, name));
  if (unknown.length > 0) throw new TypeError(`There are declarations for tools that do not exist: ${unknown.join(", ")}.`);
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

/** Reports whether the model made a call after the application had rejected one. The AI SDK tells no tool of a rejection. */
function followsRejection(toolCallId: string, messages: any[]): boolean {
  const parts = partsOf(messages);
  const questions = parts.filter((part) => part.type === "tool-approval-request" && !part.isAutomatic);
  const isAnswered = (question: any, approved: boolean, among: any[]) =>
    among.some((part) => part.approvalId === question.approvalId && part.approved === approved);

  const newest = partsOf(messages.slice(-1));
  const isResumed = questions.some((question) => question.toolCallId === toolCallId && isAnswered(question, true, newest));
  return !isResumed && questions.some((question) => isAnswered(question, false, parts));
}

/** Names the arguments that have their default value. The gateway has seen the call as the model wrote it, perhaps without these. */
async function defaultsIn(input: unknown, tool: Tool): Promise<string[]> {
  const { properties = {} } = await asSchema(tool.inputSchema).jsonSchema;
  const values = Object(input);
  return Object.keys(values).filter((name) => isDeepStrictEqual(values[name], Object(properties[name]).default));
}

function governTool(name: string, tool: Tool, declaration?: Declaration): [Tool, Approver] {
  const allowed = new Map<string, Call>();
  const judge = async (input: unknown) => begin(name, input, declaration, { defaults: await defaultsIn(input, tool) });

  const approve: Approver = async (input, { toolCallId, messages, toolContext: context }) => {
    for (const part of partsOf(messages.filter(({ role }) => role === "user" || role === "system"))) notePrompt(part.text ?? part);

    // The tool's own question comes first. The guard then judges the call in execute.
    const own = tool.needsApproval;
    if (typeof own === "function" ? await own(input, { toolCallId, messages, context }) : own) return "user-approval";

    // A repeat must not run with the signature of the rejected call.
    if (followsRejection(toolCallId, messages)) await reject(name, input, declaration);
    try {
      const call = await judge(input);
      allowed.set(toolCallId + call.judged, call);
      if (allowed.size > allowedMax) allowed.delete(allowed.keys().next().value!);
      return "not-applicable";
    } catch (error) {
      return { type: error instanceof ApprovalRequired ? "user-approval" : "denied", reason: (error as Error).message };
    }
  };

  // The AI SDK runs every call that the message history calls approved. So execute needs the guard's own answer, and uses it once.
  const execute: Tool["execute"] = (input, options) => {
    const run = (call: Call) => call.run(input, () => tool.execute!(input, options), isAsyncIterable);
    const key = options.toolCallId + encode(input), call = allowed.get(key);
    allowed.delete(key);
    if (call) return run(call);
    if (types.isGeneratorFunction(tool.execute)) return (async function* () { yield* (await judge(input).then(run)) as AsyncGenerator; })();
    return judge(input).then(run).then(async (result) => {
      if (isAsyncIterable(result)) for await (result of result); // it is too late to stream, and the last value is the output
      return result;
    });
  };
  return [{ ...tool, execute } as Tool, approve];
}
