// The adapter for the Claude Agent SDK.
import { existsSync, readFileSync } from "node:fs";
import { homedir } from "node:os";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import type { CanUseTool, HookCallback, HookEvent, Options, PermissionResult, PreToolUseHookInput } from "@anthropic-ai/claude-agent-sdk";
import { withheld } from "./child.js";
import { encode } from "./encode.js";
import { findGenerated, without } from "./generated.js";
import { ApprovalRequired, Denied, admitted, begin, currentConversation, end, mayRunLater, notePrompt, pollDelays, withdraw, type Call, type Declaration } from "./guard.js";

const waitSecondsMax = 3600; // for a person; the CLI waits longer for the hook, so that the hook always decides

const settingsLeftOut = "bizra skips your Claude Code user settings, including their permissions, because they contain the `bizra up` hook, " +
  'which would deny calls that are pending approval. To override this, set settingSources, for example to ["project"]';

const denial = (reason: string) =>
  ({ hookSpecificOutput: { hookEventName: "PreToolUse", permissionDecision: "deny", permissionDecisionReason: reason } }) as const;

function hasInstalledHook({ env = process.env }: Options): boolean {
  const settings = join(env.CLAUDE_CONFIG_DIR || join(homedir(), ".claude"), "settings.json");
  return existsSync(settings) && readFileSync(settings).includes("bizra-hook");
}

/** Returns a tool's arguments, without generated defaults. An in-process server applies its schema only after the hook has seen the call. */
async function validated({ mcpServers = {} }: Options, tool: string, input: unknown): Promise<unknown> {
  for (const [name, server] of Object.entries(mcpServers)) {
    const tools: Record<string, any> = Object(server).instance?._registeredTools ?? {};
    const own = Object.keys(tools).find((own) => `mcp__${name}__${own}`.replace(/[^\w-]/g, "_") === tool); // as the CLI names it
    const schema = own && tools[own].inputSchema;
    if (!schema) continue;

    const given = (await schema["~standard"].validate(structuredClone(input))).value;
    return given ? without(given, await findGenerated(schema, input)) : input; // the server reports invalid arguments
  }
  return input;
}

/**
 * Guards all tools, including built-in, MCP and subagent tools: `query({ prompt, options: govern(options) })`.
 * A call that requires approval waits in `options.canUseTool`. Without that callback, the model is told how to get approval.
 */
export function govern(options: Options = {}, declarations: Record<string, Declaration> = {}): Options {
  const running = new Map<string, { event: PreToolUseHookInput; call: Call; written: string }>();
  const { canUseTool } = options;
  const sharesCalls = options.settingSources?.includes("user") && hasInstalledHook(options);

  const forget = (id: string) => {
    if (running.delete(id)) admitted.delete(id);
  };

  // With the CLI's own ids, a call that bizra's installed hook also sees is recorded once.
  // A built-in tool has no conversation, because that hook knows none, and must ask for the same approval.
  const originOf = ({ session_id: session, tool_use_id: call, tool_name: tool, cwd: dir }: PreToolUseHookInput) => {
    const conversation = tool.startsWith("mcp__") ? session : undefined;
    const scope = sharesCalls ? "" : currentConversation() || session; // that hook knows no scope either
    const generated = conversation && (currentConversation() || !options.sessionId) ? true : undefined;
    return { session, call, dir, conversation, generated, scope, cli: "claude-code" };
  };

  // judge returns why a call must pause, if it must. Once it has paused, an unreachable region does not end it.
  const judge = async (event: PreToolUseHookInput, input: unknown, paused = false): Promise<Denied | undefined> => {
    try {
      const given = await validated(options, event.tool_name, input);
      const origin = { ...originOf(event), ...(given !== input && { written: input }) };
      const call = await begin(event.tool_name, given, declarations[event.tool_name], origin);
      running.set(event.tool_use_id, { event, call, written: encode(input) });
      admitted.set(event.tool_use_id, call);
      return undefined;
    } catch (error) {
      if (canUseTool && mayRunLater(error) && (paused || error instanceof ApprovalRequired)) return error;
      throw error;
    }
  };

  // settle judges a call, and asks the application until it is no longer pending. It returns undefined if it has not asked.
  const settle = async (event: PreToolUseHookInput, input: Record<string, unknown>, signal: AbortSignal): Promise<PermissionResult | undefined> => {
    let pending = await judge(event, input);
    if (!pending) return undefined;

    const withdrawInput = async () => withdraw(event.tool_name, await validated(options, event.tool_name, input), declarations[event.tool_name], originOf(event));
    const deadline = performance.now() + waitSecondsMax * 1000;
    const timeUp = setTimeout(waitSecondsMax * 1000, null, { ref: false });
    let requestId = "";
    for (const delay of pollDelays()) {
      if (pending instanceof ApprovalRequired) requestId = pending.approval;
      const context = { signal, toolUseID: event.tool_use_id, requestId, agentID: event.agent_id, decisionReason: pending.message };
      const answer: PermissionResult | null = await Promise.race([canUseTool!(event.tool_name, structuredClone(input), context), timeUp]);
      if (!answer || performance.now() > deadline) throw pending;
      if (answer.behavior !== "allow") {
        await withdrawInput();
        return answer;
      }

      // A yes to another input is a no to the one that the person may have signed.
      if (answer.updatedInput && encode(answer.updatedInput) !== encode(input)) {
        await withdrawInput();
        input = answer.updatedInput;
      }
      signal?.throwIfAborted(); // the CLI would not run the call
      if (!(await judge(event, input, true))) break;

      await setTimeout(delay, null, { signal }); // the application may answer at once
      pending = await judge(event, input, true);
      if (!pending) break;
    }
    return { behavior: "allow", updatedInput: input };
  };

  // The hook calls canUseTool itself. After the answer "ask", any other hook could allow the call without a signature.
  const judgeOrWait = async (event: PreToolUseHookInput, signal: AbortSignal) => {
    const answer = await settle(event, event.tool_input as Record<string, unknown>, signal);
    if (!answer) return undefined;
    if (answer.behavior !== "allow") return { ...denial(answer.message), continue: !answer.interrupt };
    return { hookSpecificOutput: { hookEventName: "PreToolUse", permissionDecision: "allow", updatedInput: answer.updatedInput } } as const;
  };

  // The model's side chooses the id. The guard would take a second call with it for a repeat, and both would share one approval.
  const judging = new Set<string>();
  const judgeOnce = async (event: PreToolUseHookInput, signal: AbortSignal) => {
    if (judging.has(event.tool_use_id) || admitted.has(event.tool_use_id)) throw new Denied("Another call with this ID is still running.");
    judging.add(event.tool_use_id);
    return judgeOrWait(event, signal).finally(() => judging.delete(event.tool_use_id));
  };

  const hook: HookCallback = async (event, _, { signal }) => {
    switch (event.hook_event_name) {
      case "UserPromptSubmit":
        if (event.agent_id || !["user", "sdk"].includes(event.source ?? "user")) return {}; // no person wrote it
        notePrompt(Object(options.systemPrompt).append ?? options.systemPrompt, event.session_id);
        notePrompt(event.prompt, event.session_id);
        return {};
      case "PreToolUse":
        return judgeOnce(event, signal).then(
          (output) => output ?? {}, // the CLI's own permissions still apply
          (error) => denial(String(error?.message)),
        );
      case "PostToolUse":
      case "PostToolUseFailure":
        running.get(event.tool_use_id)?.call.finish("error" in event ? { error: event.error } : { output: event.tool_response }, Object(event).is_interrupt);
        forget(event.tool_use_id);
        return {};
      default: // the turn ends
        // After an end, the guard would ignore the results of a subagent that is still working. Another Stop follows them.
        if ("background_tasks" in event && event.background_tasks?.some(({ type }) => type !== "shell" && type !== "monitor")) return {};
        for (const [id, call] of running) if (call.event.session_id === event.session_id && !call.event.agent_id) forget(id);
        end(event.session_id);
        return {};
    }
  };

  // The CLI's own question comes after the hook, and its answer may change the input.
  const judgeChanges: CanUseTool = async (name, input, context) => {
    const answer = await canUseTool!(name, input, context), before = running.get(context.toolUseID);
    if (!before || !answer) return answer; // the question may be about something else, such as the sandbox's network
    const edited = answer.behavior === "allow" && answer.updatedInput;
    if (answer.behavior === "allow" && (!edited || encode(edited) === before.written)) return answer;

    forget(context.toolUseID);
    before.call.abandon(edited ? "the application edited its arguments" : "the application rejected it");
    if (!edited) return answer;
    return settle(before.event, edited, context.signal).then((last) => last ?? answer, (error) => ({ behavior: "deny", message: error.message }));
  };

  const hooks = { ...options.hooks };
  for (const name of ["UserPromptSubmit", "PreToolUse", "PostToolUse", "PostToolUseFailure", "Stop", "StopFailure"] satisfies HookEvent[]) {
    hooks[name] = [...(hooks[name] ?? []), { hooks: [hook], ...(name === "PreToolUse" && { onFailure: "block", timeout: 2 * waitSecondsMax }) }];
  }
  if (!options.settingSources && hasInstalledHook(options)) {
    process.emitWarning(settingsLeftOut);
    options = { ...options, settingSources: ["project", "local"] };
  }
  // The CLI starts before the guard does, and its shell would inherit the invitation.
  const env = options.env ?? process.env;
  if (withheld(env)) options = { ...options, env: { ...env, ...withheld(env) } };
  return { ...options, hooks, ...(canUseTool && { canUseTool: judgeChanges }) };
}
