// Runs the table of scenarios that all adapters must pass, with the real frameworks and the real guard.
import assert from "node:assert/strict";
import { createHash, randomUUID } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { createSdkMcpServer, tool as claudeTool } from "@anthropic-ai/claude-agent-sdk";
import { generateText, isStepCount, streamText, tool as aiTool } from "ai";
import { ApprovalRequired, close, configure, currentCall, session, tool } from "bizra";
import { govern as governAI } from "bizra/ai";
import { govern as governClaude } from "bizra/claude";
import { z } from "zod";
import { approvalIn, checkProof, newFolder, records, run } from "./workstation.js";
import { converse, modelOf } from "./models.js";

const { does, order, scenarios, unreachable } = JSON.parse(readFileSync(new URL("../../../test/sdk/scenarios.json", import.meta.url)));

let isCut = false;

/** Replaces the guard by one whose region is unreachable, or undoes that. */
async function cutOff(cut = false) {
  if (cut === isCut) return;
  writeFileSync("guard", `#!/bin/sh\nexec sed -un 's/^{\\("id":[0-9]*\\),.*/{\\1,${JSON.stringify(unreachable).slice(1)}/p'\n`, { mode: 0o755 });
  await close();
  configure({ program: (isCut = cut) ? "./guard" : undefined });
}

/** The application never resumes the run. */
class Left extends Error {}

/** Has the form of the numbers of decimal.js. */
class Decimal {
  constructor(value) {
    this.digits = String(value).split("");
  }
  toJSON() {
    return this.digits.join("");
  }
}

/** Plays the model, the tool, the approver and the application's user in one run. */
class Shop {
  constructor(scenario, { conversation = "019b7a10-0000-7000-8000-000000000001", user, calls, then = [], pauses = [] }, ran, told, proofs) {
    Object.assign(this, { ran, told, proofs: scenario.keys && proofs, id: scenario.id, turns: [calls, then], pauses: [...pauses], kind: scenario.kind });
    // Each test has its own conversations and order, because their requests are limited and their payments would repeat.
    const test = createHash("sha256").update(process.cwd()).digest("hex").slice(0, 8);
    this.conversation = scenario.unnamed ? undefined : test + conversation.slice(8);
    this.order = order + test;
    this.context = user && { user };
    this.tool = scenario.tool ?? "refund";
    this.declaration = { does: does[this.tool] ?? undefined, repeatable: scenario.repeatable };
    this.amount = scenario.decimal ? z.union([z.number(), z.string()]).transform((value) => new Decimal(value)) : z.number();
  }

  /** Runs `work` in a session, if the application has anything to say in one. */
  block = (work, name) => (name || this.context ? session(work, name, this.context) : work());

  /** Returns the amounts of the model's next calls. */
  turn = () => this.turns.shift() ?? [];

  pay = async ({ amount }, extra) => {
    this.proofs?.push(await checkProof(currentCall(extra?._meta && extra), { order: this.order, amount }));
    this.ran.push(Number(amount.toJSON?.() ?? amount));
    if (this.kind === "fails") throw new Error("the bank is closed");
    return "paid";
  };

  async pause(amount, approval) {
    const got = `${approval || isCut ? "" : "own "}${amount} `;
    assert.ok(this.pauses[0]?.startsWith(got), `the pause is "${got}", want "${this.pauses[0]}"`);
    const actions = this.pauses.shift().slice(got.length).split(" "), answer = actions.pop();

    if (actions.includes("sign")) await run("sign-approval", [approval]);
    if (actions.includes("deny")) await run("sign-approval", [approval, "--deny"]);
    if (actions.includes("restart")) await close();
    if (actions.includes("cut") || actions.includes("heal")) await cutOff(actions.includes("cut"));
    if (answer === "leave") throw new Left();

    const edited = answer.startsWith("edit=") ? { order: this.order, amount: Number(answer.slice(5)) } : undefined;
    return { yes: answer !== "no", edited, replay: actions.includes("replay") };
  }
}

async function driveFunction(shop) {
  const pay = tool(shop.pay, { name: shop.tool, ...shop.declaration });
  const call = (amount) => pay({ order: shop.order, amount: shop.amount.parse(amount) });
  const attempt = (amount) => (shop.conversation ? shop.block(() => call(amount), shop.conversation) : call(amount)).then(
    () => undefined,
    (error) => (error instanceof ApprovalRequired ? error.approval : void shop.told.push(error.message)),
  );

  async function work() {
    for (let amounts; (amounts = shop.turn()).length > 0; ) {
      for (const amount of amounts) {
        for (let approval; (approval = await attempt(amount)); ) {
          if ((await shop.pause(amount, approval)).replay) await attempt(amount);
        }
      }
    }
  }
  await (shop.conversation ? work() : session(work, undefined, shop.context));
}

const driveAI = (generate) => async (shop) => {
  const model = modelOf(() => shop.turn().map((amount) => [shop.tool, { order: shop.order, amount }]), () => shop.id ?? randomUUID());

  async function respond(messages) {
    const pay = aiTool({ inputSchema: z.object({ order: z.string(), amount: shop.amount }), execute: shop.pay, needsApproval: shop.kind === "asks" });
    const governed = governAI({ [shop.tool]: pay }, { [shop.tool]: shop.declaration });
    let failure;
    const result = await generate({ model, messages, stopWhen: isStepCount(5), onError: ({ error }) => (failure = error), ...governed });
    try {
      return { added: await result.responseMessages, content: await result.content };
    } catch (error) {
      throw failure ?? error;
    }
  }

  async function answer(messages, request, approval) {
    const step = await shop.pause(JSON.parse(JSON.stringify(request.toolCall.input.amount)), approval);
    const response = { role: "tool", content: [{ type: "tool-approval-response", approvalId: request.approvalId, approved: step.yes }] };
    for (let times = step.replay ? 2 : 1; times > 0; times--) {
      await follow(JSON.parse(JSON.stringify([...messages, response])), (error) => answer(messages, request, error.approval));
    }
  }

  async function follow(messages, stillPending) {
    let result;
    try {
      result = await shop.block(() => respond(messages), shop.conversation);
    } catch (error) {
      if (error instanceof ApprovalRequired || error.retryable) return stillPending(error);
      throw error;
    }

    shop.told.push(JSON.stringify(result.added));
    for (const request of result.content.filter((part) => part.type === "tool-approval-request" && !part.isAutomatic)) {
      await answer([...messages, ...result.added], request, request.reason && approvalIn(request.reason));
    }
  }

  await follow([{ role: "user", content: "go" }]);
};

const claudeSessions = new Set();

async function driveClaude(shop) {
  const name = `mcp__shop__${shop.tool}`, abortController = new AbortController();
  const pay = claudeTool(shop.tool, "Pays.", { order: z.string(), amount: shop.amount }, async (input, extra) => ({ content: [{ type: "text", text: await shop.pay(input, extra) }] }));
  let failure;
  const canUseTool = async (_name, { amount }, { decisionReason }) => {
    try {
      const step = await shop.pause(amount, decisionReason?.match(/bizra approve ([\w-]+)/)?.[1]);
      return step.yes ? { behavior: "allow", updatedInput: step.edited } : { behavior: "deny", message: "No." };
    } catch (error) { // the SDK would swallow it
      failure = error;
      abortController.abort();
      return new Promise(() => {});
    }
  };

  const mcpServers = { shop: createSdkMcpServer({ name: "shop", tools: [pay] }) };
  const options = { mcpServers, canUseTool, abortController, tools: [], allowedTools: shop.kind === "asks" ? [] : [name] };

  // The CLI's session is the conversation.
  if (shop.conversation) options[claudeSessions.has(shop.conversation) ? "resume" : "sessionId"] = shop.conversation;
  claudeSessions.add(shop.conversation);

  const turn = () => shop.turn().map((amount) => [name, { order: shop.order, amount }]);
  shop.told.push(...await shop.block(() => converse(turn, governClaude(options, { [name]: shop.declaration }))).catch((error) => Promise.reject(failure ?? error)));
  if (failure) throw failure;
}

for (const [title, adapter, drive] of [
  ["tool", "function", driveFunction],
  ["generateText", "ai", driveAI(generateText)],
  ["streamText", "ai", driveAI(streamText)],
  ["Claude Agent SDK", "claude", driveClaude],
]) {
  for (const common of scenarios) {
    const exception = common.except?.[adapter];
    const scenario = { ...common, ...exception?.instead };

    test(`${title}: ${scenario.name}`, { skip: exception && !exception.instead && exception.why }, async (t) => {
      newFolder(); // an approval is for one directory
      t.after(() => cutOff(false));

      const ran = [], told = [], proofs = [];
      for (const one of scenario.runs) {
        const shop = new Shop(scenario, one, ran, told, proofs);
        await cutOff(one.cut);
        await drive(shop).catch((error) => (error instanceof Left ? undefined : Promise.reject(error)));
        assert.deepEqual(shop.pauses, [], `these pauses did not happen; the model read ${told}`);
      }

      assert.deepEqual(ran.toSorted((a, b) => a - b), scenario.ran, `the model read ${told}`);
      const recorded = await records();
      const results = recorded.map((record) => record.result).filter((result) => ["done", "failed", "blocked"].includes(result));
      assert.deepEqual(results.sort(), scenario.results ?? ran.map(() => "done"));
      assert.ok(told.join(" ").includes(scenario.told ?? ""), `the model read ${told}`);
      if (scenario.rule) assert.ok(recorded.some((record) => record.rule === scenario.rule), JSON.stringify(recorded));

      const firstEntries = new Map();
      for (const { entry, key, earlier } of proofs.toSorted((a, b) => a.entry - b.entry)) {
        assert.equal(earlier, firstEntries.get(key), JSON.stringify(proofs));
        if (!firstEntries.has(key)) firstEntries.set(key, entry);
      }
      assert.equal(firstEntries.size, scenario.keys ?? 0);
    });
  }
}
