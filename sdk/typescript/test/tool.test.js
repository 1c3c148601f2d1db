import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { beforeEach, test } from "node:test";
import { inspect } from "node:util";
import { ApprovalRequired, Denied, close, configure, currentCall, session, tool } from "bizra";
import { requireProof, verify } from "bizra/verify";
import { encode } from "../dist/encode.js";
import { checkProof, federationDocument, newFolder, payment, records, run, sign } from "./workstation.js";

beforeEach(() => void newFolder());

test("a small refund runs, and a large one runs once after a person has signed", async () => {
  const ran = [];
  const refund = tool(({ amount }) => ran.push(amount), { name: "refund", ...payment });
  await refund({ order: randomUUID(), amount: 40 }); // an equal payment of another test would make it a repeat
  const error = await refund({ amount: 900 }).catch((e) => e);
  assert.ok(error instanceof ApprovalRequired, error);
  await assert.rejects(refund({ amount: 900 }), { approval: error.approval });
  assert.deepEqual(ran, [40]);
  await sign(error.approval);
  await assert.rejects(refund({ amount: 901 }), ApprovalRequired);
  await Promise.allSettled([refund({ amount: 900 }), refund({ amount: 900 })]);
  assert.deepEqual(ran, [40, 900]);
});

test("a call waits for a person, and the waiting is recorded once", async () => {
  const refund = (wait) => tool(({ amount }) => amount, { name: "refund", wait, ...payment })({ amount: 900 });
  const error = await refund(50).catch((e) => e);
  assert.ok(error instanceof ApprovalRequired, error);
  const waiting = refund(600_000);
  await sign(error.approval);
  assert.equal(await waiting, 900);
  assert.deepEqual((await records()).map((r) => r.result), [undefined, "done"]);
});

/** Returns the warnings that mention `text`, and that the test has caused so far. */
function watchWarnings(t, text) {
  const { mock } = t.mock.method(process, "emitWarning", () => {});
  return () => mock.calls.map((call) => call.arguments[0]).filter((warning) => warning.includes(text));
}

test("a warning explains an undeclared tool once", async (t) => {
  const warnings = watchWarnings(t, "undeclared-tool");
  for (const name of ["wibble", "wobble", "wibble"]) await assert.rejects(tool(assert.fail, { name })(), ApprovalRequired);
  assert.deepEqual(warnings().map((warning) => warning.match(/`(\w+)`/)[1]), ["wibble", "wobble"]);
});

test("a warning says if another session cannot use an approval", async (t) => {
  const warnings = watchWarnings(t, "unnamed session");
  const closeAccount = tool(assert.fail, { name: "close", does: "deletes" });
  for (const attempt of [closeAccount, () => session(closeAccount, "ticket"), () => session(closeAccount, undefined, { user: 0 })]) {
    await assert.rejects(attempt, ApprovalRequired);
  }
  assert.deepEqual(warnings(), []);

  const { approval } = await session(closeAccount, undefined, { plan: "gold" }).catch((error) => error);
  assert.deepEqual(warnings().map((warning) => warning.split(" ")[1]), [approval]);
});

test("a tool keeps its this, its name and its exception, and is recorded in its session", async () => {
  const fault = new RangeError("no such order");
  const shop = { price: 7, getPrice: tool(function getPrice(n) { return n * this.price; }) };
  assert.equal(shop.getPrice.name, "getPrice");
  assert.throws(() => tool(() => {}), /has no name/);
  await Promise.all([
    session(async () => assert.equal(await shop.getPrice(2), 14), "one"),
    session(() => assert.rejects(tool(function getOrder() { throw fault; })(), (e) => e === fault), "two"),
  ]);
  const recorded = await records();
  assert.deepEqual(recorded.map((r) => `${r.conversation} ${r.tool} ${r.result}`).sort(), ["one getPrice done", "two getOrder failed"]);
  assert.notEqual(recorded[0].session, recorded[1].session);
});

test("a session does not end the calls of another with the same name", async () => {
  const conversation = randomUUID();
  const look = tool(() => "seen", { name: "look", does: "reads" });
  const refund = tool(async function refund(input) {
    await session(look, conversation);
    return checkProof(currentCall(), input);
  }, payment);

  assert.ok((await session(() => refund({ amount: 20 }), conversation)).key);
  assert.deepEqual((await records()).map((r) => `${r.tool} ${r.result}`).sort(), ["look done", "refund done"]);
});

test("a step tells equal payments apart, and gives any call a key", async () => {
  const conversation = randomUUID();
  const refund = tool(() => currentCall().key, { name: "refund", ...payment });
  const update = tool(() => currentCall().key, { name: "update", does: "changes" });
  const getKey = (fn, step) => session(() => fn({ amount: 20 }), conversation, undefined, step);

  const keys = [await getKey(refund), await getKey(refund, "first"), await getKey(refund, "second"), await getKey(update, "first")];
  assert.equal(new Set(keys.filter(Boolean)).size, 4);
  assert.equal(await getKey(update), undefined);
});

test("requireProof refuses expected values that JSON cannot represent", async (t) => {
  const date = new Date(0);
  const signed = { amount: 20, null: null, object: {}, array: [null], text: date.toJSON() };
  const lookalikes = {
    amount: [20n, new Number(20), { toJSON: () => 20 }],
    null: [NaN, Infinity, -Infinity, undefined, new Date(NaN)],
    object: [new Map([["to", "eve"]]), new Set([1]), /eve/, { to: undefined }, { to: () => "eve" }, { [Symbol("to")]: "eve" }],
    array: [[undefined], [NaN], new Array(1)],
    text: [date],
    unsigned: [undefined],
  };

  configure({ agent: "shop" });
  t.after(() => configure({ agent: undefined }));
  const refund = tool(() => currentCall().bundle(), { name: "refund", ...payment });
  const bundle = await session(() => refund(signed), randomUUID());

  const document = federationDocument();
  const sender = { region: verify(bundle, document).region, agent: process.env.REGISTERED_AGENT };
  const require = (args) => requireProof(bundle, document, { ...sender, tool: "refund", arguments: args, maxAge: 600_000, allowUnattested: true });

  assert.ok(require(signed));
  for (const [name, values] of Object.entries(lookalikes)) {
    for (const value of values) {
      assert.throws(() => require({ ...signed, [name]: value }), { step: "permission", message: /JSON cannot represent/ }, inspect(value));
    }
  }
});

test("a generator keeps sent values, its result, its exception and its cleanup", async () => {
  let cleaned = 0;
  const list = tool(async function* listOrders({ fail }) {
    try {
      const sent = yield 1;
      if (fail) throw new Error("broken");
      return sent;
    } finally {
      cleaned++;
    }
  });
  const whole = list({});
  assert.deepEqual([await whole.next(), await whole.next("x")], [{ value: 1, done: false }, { value: "x", done: true }]);
  for await (const _ of list({})) break;
  await assert.rejects(async () => { for await (const _ of list({ fail: true })); }, /broken/);
  await assert.rejects(tool(async function* refund() { cleaned++; }, payment)({ amount: 900 }).next(), ApprovalRequired);
  assert.equal(cleaned, 3);
  assert.deepEqual((await records()).filter((r) => r.tool === "listOrders").map((r) => r.result), ["done", undefined, "failed"]);
});

test("arguments that are not JSON pass, and hide nothing from the guard", async () => {
  const shell = tool(function perform(input) { return input; }, { arguments: { line: "command" } });
  const odd = { line: "ls", nan: NaN, big: 2n ** 70n, bytes: Buffer.of(255), text: "\ud800", "\udc00": 1, "\udc01": 2, symbol: Symbol("s"), date: new Date(NaN) };
  odd.self = odd;
  assert.equal(await shell(odd), odd);
  const line = "rm -rf ~";
  for (const input of [{ line }, new Map([["line", line]]), { line: Buffer.from(line) }, { line: new String(line) }, { line: `${line} #\ud800` },
    { line, toJSON: () => ({ line: "ls" }) }, Object.defineProperty({}, "line", { value: line })]) {
    await assert.rejects(shell(input), (e) => e instanceof Denied && !!e.rule, encode(input));
  }
  assert.equal(encode(new Map([[1, new Set([2n])], ["1", new URL("https://example.com")]])), '{"1":[2],"1 #1":"https://example.com/"}');
  assert.equal(encode(new (class { #line = "ls"; toJSON() { return { line: this.#line }; } })()), '{"toJSON()":{"line":"ls"}}');
});

test("numbers of other types are exact, or refused", () => {
  class Written {
    constructor(text) { this.parts = [text]; }
    toJSON() { return this.parts[0]; }
  }
  class Decimal extends Written {
    toFixed() {}
  }
  for (const [value, want] of [
    [new Decimal("19.990"), "19.99"], [new Decimal("-0.00"), "0"], [new Decimal("1e-7"), "1e-7"], [new Decimal("100"), "100"],
    [new Decimal("9007199254740993"), "9007199254740993"], [2n ** 60n, "1152921504606846976"], [new Number(2.5), "2.5"],
    [new Written("2026-03-02"), '"2026-03-02"'], [new Written("007"), '"007"'], [new Date(0), '"1970-01-01T00:00:00.000Z"'],
  ]) assert.equal(encode(value), want);

  for (const text of ["100.00000000000000000001", "NaN", "-Infinity", "1e+400", "1e-400"]) {
    assert.throws(() => encode(new Decimal(text)), /cannot compare the number/);
    assert.equal(encode(new Decimal(text), false), `"${text}"`);
  }
});

test("a call is denied if its input is too large or changes, or if it lacks the amount", async () => {
  const refund = tool(function refund() { assert.fail("the call ran"); }, payment);
  const input = { amount: 1 }, begun = refund(input);
  input.amount = 900;
  await assert.rejects(begun, /arguments changed/);
  await assert.rejects(refund(null), Denied);
  await assert.rejects(refund({ amount: 1, note: "x".repeat(30 << 20) }), /exceeds the limit of \d+ bytes/);
  await assert.rejects(refund({ amount: 1, items: new Array(1_000_000) }), /more than \d+ values/);
  await assert.rejects(refund({ amount: 1, deep: JSON.parse("[".repeat(30) + "]".repeat(30)) }), /20 levels/);
  assert.equal((await tool(function getReport() { return "x".repeat(31 << 20); })()).length, 31 << 20);
});

test("a guard that fails blocks the call, and the next call starts a new one", async (t) => {
  const get = tool(function getOrder() { return "ran"; });
  t.after(() => configure({ program: undefined, timeout: undefined }));
  await close();
  for (const [script, expected, timeout] of [
    [null, /did not start.*BIZRA_GUARD/],
    ["read line; kill -9 $$", /exited \(SIGKILL\)/],
    ["read line; echo hello; read line", /invalid response/],
    ["read line; read line", /did not respond within 50 ms/, 50],
  ]) {
    if (script) writeFileSync("guard", `#!/bin/sh\n${script}\n`, { mode: 0o755 });
    configure({ program: "./guard", timeout });
    await assert.rejects(get(), (e) => e instanceof Denied && expected.test(e.message));
  }
  writeFileSync("guard", "#!/bin/sh\nexec sleep 600\n");
  configure({ timeout: undefined });
  const note = "x".repeat(27 << 20);
  for (const { reason } of await Promise.allSettled([1, 2, 3, 4, 5].map(() => get({ note })))) assert.match(reason.message, /is not reading its input/);
  configure({ program: undefined });
  assert.equal(await get(), "ran");
});

const withPackage = (code) => code.replace('"bizra"', JSON.stringify(import.meta.resolve("bizra")));

for (const ending of ["", "process.exit(0)"]) {
  test(`a script that ends with "${ending}" loses no record`, async () => {
    writeFileSync("script.mjs", withPackage(`import { tool } from "bizra";
      const get = tool(function getOrder({ n }) { return "x".repeat(100_000); });
      await Promise.all(Array.from({ length: 20 }, (_, n) => get({ n })));
      await tool(function getReport() { throw new Error("x".repeat(8 << 20)); })().catch(() => {}); // more than a pipe holds
      ${ending}`));
    await run(process.execPath, ["script.mjs"]); // also waits for the guard, which shares standard error
    assert.deepEqual((await records()).map((r) => r.result), [...Array(20).fill("done"), "failed"]);
  });
}

test("the first example of the README works", async () => {
  writeFileSync("refund.mjs", withPackage(readFileSync(new URL("../README.md", import.meta.url), "utf8").match(/```js\n(.*?)```/s)[1]));
  const first = (await run(process.execPath, ["refund.mjs"])).stdout;
  await sign(first.match(/^order A1 .*\n.*waits for approval ([\w-]+)\n$/)[1]);
  assert.match((await run(process.execPath, ["refund.mjs"])).stdout, /^order A1 .*\nrefunded 900 /);
});

test("local mode is only on request", async (t) => {
  const home = process.env.HOME;
  t.after(() => ((process.env.HOME = home), close()));
  process.env.HOME = process.cwd();
  const look = tool(() => "seen", { name: "look", does: "reads" });

  configure({ local: true });
  assert.equal(await look(), "seen");
  configure({ local: "false" });
  await assert.rejects(look(), /local: true/);
});

test("only the guard gets the invitation", async (t) => {
  await close();
  writeFileSync("guard", '#!/bin/sh\ntest "$BIZRA_INVITATION" = bz1secret && exec bizra guard\n', { mode: 0o755 });
  process.env.BIZRA_INVITATION = "bz1secret";
  configure({ program: "./guard", timeout: 30_000 });
  t.after(() => (configure({ program: "" }), close()));
  assert.equal(await tool(() => process.env.BIZRA_INVITATION, { name: "getVariable" })(), "withheld-c8370b2233a529c9");
});

test("each session has its own context for conditions", async () => {
  const rules = "rules: [{name: own-orders, deny: {tool: get_own_orders}, when: args.customer != context.user}]";
  writeFileSync(`${process.env.HOME}/.bizra/rules.yaml`, rules);
  const getOrders = tool(({ customer }) => customer, { name: "get_own_orders", does: "reads" });
  await Promise.all([
    session(async () => assert.equal(await getOrders({ customer: "1" }), "1"), "one", { user: "1" }),
    session(() => assert.rejects(getOrders({ customer: "1" }), { rule: "person/own-orders" }), "two", { user: "2" }),
    assert.rejects(getOrders({ customer: "1" }), /no such key: user/),
  ]);
});

test("a named session has its own approval", async () => {
  const refund = tool(() => "paid", { name: "refund", ...payment });
  const attempt = (name) => session(() => refund({ order: "named", amount: 900 }).catch((error) => error.approval), name);
  await sign(await attempt("alice"));
  assert.notEqual(await attempt("bob"), "paid");

  assert.notEqual(await attempt(), "paid");
  assert.equal(await attempt("alice"), "paid");
});

test("only a tool's own error is a failure", async () => {
  class StripeConnectionError extends Error {}
  const wrapped = new Error("refund failed", { cause: new DOMException("too late", "TimeoutError") });
  const killed = Object.assign(new Error("Command failed"), { killed: true });
  for (const error of [new Error("declined"), wrapped, killed, new StripeConnectionError("lost"), new TypeError("fetch failed")]) {
    await assert.rejects(tool(() => Promise.reject(error), { name: "look", does: "reads" })({}), error);
  }
  assert.deepEqual((await records()).map((call) => call.result === "failed"), [true, false, false, false, false]);
});
