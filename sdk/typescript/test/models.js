// Stand-ins for models.
import { once } from "node:events";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { query } from "@anthropic-ai/claude-agent-sdk";
import { simulateReadableStream } from "ai";
import { MockLanguageModelV4 } from "ai/test";

// modelOf returns a model for the AI SDK that makes the calls which nextCalls returns.
export function modelOf(nextCalls, newID = (i) => `c${i}`) {
  const turn = () => ({
    content: nextCalls().map(([toolName, input], i) => ({ type: "tool-call", toolCallId: newID(i), toolName, input: JSON.stringify(input) })),
    finishReason: { unified: "stop" }, usage: { inputTokens: {}, outputTokens: {} }, warnings: [],
  });
  return new MockLanguageModelV4({
    doGenerate: async () => turn(),
    doStream: async () => {
      const { content, ...rest } = turn();
      return { stream: simulateReadableStream({ chunks: [...content, { type: "finish", ...rest }] }) };
    },
  });
}

// converse runs the SDK's bundled CLI against a model that makes these calls at once. It returns what the model is told about them.
// `calls` may also be a function that returns the calls of each turn. A subagent makes the calls that its prompt lists after "CALLS".
export async function converse(calls, options) {
  let results = [];
  const model = createServer(async (request, response) => {
    const asked = await json(request).catch(() => ({}));
    const parts = asked.messages?.flatMap((message) => message.content) ?? [], told = parts.filter((part) => part.type === "tool_result");
    const delegated = parts.map((part) => part.text ?? part).find((text) => text.startsWith?.("CALLS"))?.slice(5);
    if (told.length > 0) results = told.sort((a, b) => a.tool_use_id.localeCompare(b.tool_use_id)).map((part) => JSON.stringify(part.content));
    const first = told.length > 0 ? [] : delegated ? JSON.parse(delegated) : calls;
    const turn = !asked.tools?.length ? [] : typeof calls === "function" ? calls() : first;
    const calling = turn.length > 0;
    const blocks = calling
      ? turn.map(([name, input], i) =>
        [{ type: "tool_use", id: `toolu_${delegated ? "sub" : told.length + i}`, name, input: {} }, { type: "input_json_delta", partial_json: JSON.stringify(input) }])
      : [[{ type: "text", text: "" }, { type: "text_delta", text: "done" }]];
    response.setHeader("Content-Type", "text/event-stream");
    response.end([
      { type: "message_start", message: { id: crypto.randomUUID(), type: "message", role: "assistant", model: asked.model, content: [], usage: { input_tokens: 1, output_tokens: 1 } } },
      ...blocks.flatMap(([content_block, delta], index) => [
        { type: "content_block_start", index, content_block }, { type: "content_block_delta", index, delta }, { type: "content_block_stop", index }]),
      { type: "message_delta", delta: { stop_reason: calling ? "tool_use" : "end_turn" }, usage: { output_tokens: 1 } },
      { type: "message_stop" },
    ].map((event) => `event: ${event.type}\ndata: ${JSON.stringify(event)}\n\n`).join(""));
  }).listen(0, "127.0.0.1");
  await once(model, "listening");
  const env = { HOME: process.env.HOME, PATH: process.env.PATH, CLAUDE_CONFIG_DIR: `${process.cwd()}-settings`, ANTHROPIC_API_KEY: "none",
    ANTHROPIC_BASE_URL: `http://127.0.0.1:${model.address().port}`, CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC: "1" };
  try {
    for await (const _ of query({ prompt: "go", options: { env, settingSources: [], permissionMode: "default", ...options } }));
  } finally {
    model.close().closeAllConnections();
  }
  return results;
}
