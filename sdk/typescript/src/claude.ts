// The adapter for the Claude Agent SDK.
import { existsSync, readFileSync } from "node:fs";
import { homedir } from "node:os";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import type { CanUseTool, HookCallback, HookEvent, Options, PreToolUseHookInput } from "@anthropic-ai/claude-agent-sdk";
import { withheld } from "./child.js";
import { encode } from "./encode.js";
import { ApprovalRequired, Denied, begin, end, notePrompt, reject, type Call, type Declaration } from "./guard.js";

const waitSecondsMax = 3600; // for a person; the CLI waits longer for the hook, so that the hook always decides

const settingsLeftOut = "bizra leaves out your user's settings of Claude Code, with their permissions. They have the hook of `bizra up`, " +
  'which would refuse calls that wait for a person. To choose yourself, set settingSources, for example to ["project"]';

const denial = (reason: string) =>
  ({ hookSpecificOutput: { hookEventName: "PreToolUse", permissionDecision: "deny", permissionDecisionReason: reason } }) as const;

function hasInstalledHook({ env = process.env }: Options): boolean {
  const settings = join(env.CLAUDE_CONFIG_DIR || join(homedir(), ".claude"), "settings.json");
  return existsSync(settings) && readFileSync(settings).includes("bizra-hook");
}

/**
 * Governs all tools, also built-in ones and those of MCP servers and subagents: `query({ prompt, options: govern(options) })`.
 * A call that needs a person waits in `options.canUseTool`. Without that function, the model is told how a person approves the call.
 */
export function govern(options: Options = {}, declarations: Record<string, Declaration> = {}): Options {
  const running = new Map<string, { event: PreToolUseHookInput; call: Call }>();
  const { canUseTool } = options;

  // With the CLI's own ids, a call that bizra's installed hook also sees is recorded once.
  const originOf = (event: PreToolUseHookInput) => ({ session: event.session_id, call: event.tool_use_id, folder: event.cwd });
  const judge = async (event: PreToolUseHookInput, input = event.tool_input) => {
    const origin = originOf(event);
    running.set(event.tool_use_id, { event, call: await begin(event.tool_name, input, declarations[event.tool_name], origin) });
  };

  // The hook calls canUseTool itself. After the answer "ask", any other hook could allow the call without a signature.
  const judgeOrWait = (event: PreToolUseHookInput, signal: AbortSignal) => judge(event).catch(async (error) => {
    if (!(error instanceof ApprovalRequired) || !canUseTool) throw error;
    const context = { signal, toolUseID: event.tool_use_id, requestId: error.approval, agentID: event.agent_id, decisionReason: error.message };
    const asked = canUseTool(event.tool_name, structuredClone(event.tool_input) as Record<string, unknown>, context);
    const answer = await Promise.race([asked, setTimeout(waitSecondsMax * 1000, null, { ref: false })]);
    if (!answer) throw error;

    // A yes to another input is a no to the one that the person has signed.
    if (answer.behavior !== "allow" || encode(answer.updatedInput ?? event.tool_input) !== encode(event.tool_input)) {
      await reject(event.tool_name, event.tool_input, declarations[event.tool_name], originOf(event));
      if (answer.behavior !== "deny") return denial("The application rejected this call, so it did not run.");
      return { ...denial(answer.message), continue: !answer.interrupt };
    }
    await judge(event);
    return { hookSpecificOutput: { hookEventName: "PreToolUse", permissionDecision: "allow" } } as const;
  });

  // The model's side chooses the id. The guard would take a second call with it for a repeat, and both would share one approval.
  const judging = new Set<string>();
  const judgeOnce = async (event: PreToolUseHookInput, signal: AbortSignal) => {
    if (judging.has(event.tool_use_id) || running.has(event.tool_use_id)) throw new Denied("Another call with this id still runs.");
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
        running.get(event.tool_use_id)?.call.finish("error" in event ? { error: event.error } : { output: event.tool_response });
        running.delete(event.tool_use_id);
        return {};
      default: // the turn ends; a subagent in the background may go on
        for (const [id, call] of running) if (call.event.session_id === event.session_id && !call.event.agent_id) running.delete(id);
        end(event.session_id);
        return {};
    }
  };

  // The CLI's own question comes after the hook, and its answer may change the input.
  const judgeChanges: CanUseTool = async (name, input, context) => {
    const answer = await canUseTool!(name, input, context), before = running.get(context.toolUseID);
    if (answer?.behavior !== "allow" || !answer.updatedInput || encode(answer.updatedInput) === before?.call.judged) return answer;
    if (!before) return answer; // the question is not about a tool call, but for example about the sandbox's network
    return judge(before.event, answer.updatedInput).then(() => answer, (error) => ({ behavior: "deny", message: error.message }));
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
