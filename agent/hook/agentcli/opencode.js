// bizra-hook for OpenCode. Written by `bizra up`, which also updates it; `bizra down --hook-only` deletes it.
// OpenCode has no command hooks, so this plugin sends each event to bizra-hook in the format that other CLIs use.
import { spawn } from "node:child_process"
import { homedir } from "node:os"

const program = PROGRAM
const args = ARGS
const waitMillis = 30000
const missing = MISSING

// run sends an event to bizra-hook and returns its response. It fails if the hook does not respond.
function run(event) {
  return new Promise((resolve, reject) => {
    const hook = spawn(program, args, { stdio: ["pipe", "pipe", "pipe"] })
    let out = "", err = ""
    const timer = setTimeout(() => hook.kill("SIGKILL"), waitMillis)
    hook.stdout.on("data", (d) => (out += d))
    hook.stderr.on("data", (d) => (err += d))
    hook.stdin.on("error", () => {}) // the hook has exited; a "close" event follows
    hook.on("error", reject)
    hook.on("close", (code) => {
      clearTimeout(timer)
      if (code !== 0) return reject(new Error(err.trim() || `bizra-hook exited with code ${code}`))
      try {
        resolve(JSON.parse(out))
      } catch (e) {
        reject(e)
      }
    })
    hook.stdin.end(JSON.stringify(event))
  })
}

export const Bizra = async ({ directory }) => {
  const parents = new Map() // parent of each subagent session
  const running = new Map() // arguments of tool calls that were allowed
  let settings // they name the MCP servers, which a tool's name doesn't set apart
  const event = (name, session, more) => {
    const parent = parents.get(session)
    const mcp_servers = settings && Object.keys(settings.mcp ?? {})
    return { hook_event_name: name, session_id: parent ?? session, cwd: directory, mcp_servers, ...(parent && { agent_id: session }), ...more }
  }
  const tell = (e) => run(e).catch((fault) => console.error(`bizra-hook: ${fault.message}`))

  return {
    config: async (merged) => {
      settings = merged
    },
    "chat.message": async (input, output) => {
      const typed = output.parts.filter((part) => part.type === "text" && !part.synthetic)
      await tell(event("UserPromptSubmit", input.sessionID, { prompt: typed.map((part) => part.text).join("\n") }))
    },
    "tool.execute.before": async (input, output) => {
      const call = { tool_name: input.tool, tool_use_id: input.callID, tool_input: output.args }
      let response
      try {
        response = await run(event("PreToolUse", input.sessionID, call))
      } catch (fault) {
        throw new Error(`${missing} (${fault.message})`)
      }
      const decision = response.hookSpecificOutput
      if (decision?.permissionDecision === "deny" || decision?.permissionDecision === "ask") throw new Error(decision.permissionDecisionReason)
      running.set(input.callID, call)
    },
    "tool.execute.after": async (input, output) => {
      const call = running.get(input.callID) ?? { tool_name: input.tool, tool_use_id: input.callID }
      running.delete(input.callID)
      // MCP tools return content instead of output.
      const tool_response = { output: output.output, content: output.content, exit_code: output.metadata?.exit }
      const response = await tell(event("PostToolUse", input.sessionID, { ...call, tool_response }))
      const warning = response?.hookSpecificOutput?.additionalContext
      if (warning && typeof output.output === "string") output.output += "\n\n" + warning
    },
    event: async ({ event: { type, properties: p } }) => {
      if (type === "session.created") {
        if (p.info.parentID) parents.set(p.info.id, parents.get(p.info.parentID) ?? p.info.parentID)
        else await tell(event("SessionStart", p.info.id, { source: "startup" }))
      } else if (type === "session.idle" && !parents.has(p.sessionID)) {
        await tell(event("Stop", p.sessionID))
      } else if (type === "message.part.updated" && p.part.type === "tool" && p.part.state.status === "error" && running.has(p.part.callID)) {
        const call = running.get(p.part.callID)
        running.delete(p.part.callID)
        await tell(event("PostToolUseFailure", p.part.sessionID, { ...call, error: String(p.part.state.error) }))
      }
    },
  }
}
