// The client, against the shared vectors, the region of `bizra up`, and nodes that fail. test/sdk/test_submit.py has a closed region.
import assert from "node:assert/strict";
import { once } from "node:events";
import { chmodSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { homedir } from "node:os";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { Client, Key, ProofDenied, Undecided, Unreachable } from "bizra/client";
import { verify } from "bizra/verify";
import { signEnvelope, textDigest } from "../dist/client/envelope.js";
import { canonical, parse } from "../dist/verify/json.js";
import { newFolder, run } from "./workstation.js";

const read = (path) => readFileSync(new URL(`../../../${path}`, import.meta.url), "utf8");
const json = (source) => parse(source, 1 << 20, 32);
const counting = Uint8Array.from({ length: 32 }, (_, i) => i);

/** Starts a node that gives every request to `respond`. It returns its URL and the bodies that it gets. */
async function fakeNode(t, respond) {
  const bodies = [];
  const server = createServer(async (request, response) => {
    bodies.push(await text(request));
    await respond(response);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  return { url: `http://127.0.0.1:${server.address().port}`, bodies };
}

test("it signs the envelopes of the shared vectors to the same bytes", () => {
  const { about, cases } = JSON.parse(read("test/testdata/vectors/envelopes.json"));
  const keys = Object.keys(JSON.parse(about.match(/{.*}/)[0])).map((seed) => new Key(Buffer.from(seed, "hex")));

  let equal = 0;
  for (const { wire, digest, reject_name } of cases) {
    const key = keys.find((key) => key.public === JSON.parse(wire).sender.public_key) ?? keys[0];
    const proof = signEnvelope(json(wire), key);
    assert.equal(proof.digest, digest);
    assert.equal(proof.submission === canonical(json(wire)), reject_name !== "REJECT_SIGNATURE", wire);
    equal += reject_name !== "REJECT_SIGNATURE";
  }
  assert.ok(equal > 50);
});

test("it agrees with the examples of envelope.md", () => {
  const block = (info) => read("docs/spec/envelope.md").split("```" + info + "\n")[1].split("\n```")[0];
  assert.equal(signEnvelope(json(block("json wire")), new Key(counting)).submission, block("json signed"));
  assert.deepEqual(textDigest(counting, "Ada asked for it"), JSON.parse(block("json digest")));
});

test("its keys are those of bizra", async () => {
  newFolder();
  const { stdout } = await run("bizra", ["keygen", "--out", "go.key", "--json"]);
  assert.ok(stdout.includes(Key.load("go.key").public));

  const key = new Key();
  key.save("node.key");
  assert.equal(Key.load("node.key").public, key.public);
  assert.ok((await run("bizra", ["keygen", "--public", "node.key"])).stdout.startsWith(key.public));

  assert.throws(() => key.save("go.key"), /EEXIST/);
  writeFileSync("go.key", "no key");
  assert.throws(() => Key.load("go.key"), /not an unencrypted Ed25519 private key/);
  chmodSync("node.key", 0o640);
  assert.throws(() => Key.load("node.key"), /chmod 600/);
});

test("a session with a denial, receipts and a bundle", async () => {
  const agent = new Client();
  const input = { file_path: "Århus 😀.txt", content: "\u2028\x7f", size: 1e21 };
  const first = await agent.call(crypto.randomUUID(), "Write", input, { description: "notes on Århus" });
  const denied = await agent.call(first, "Bash", { command: "rm -rf ~" }).catch((error) => error);
  assert.ok(denied instanceof ProofDenied, denied);
  assert.deepEqual([denied.code, denied.reason], [13, "fate-rule-denies"]);
  assert.equal((await agent.step(first, "terminated", { previous: "done" })).state, "terminated");

  assert.equal((await agent.receipt(first.digest)).index, first.index);
  assert.equal((await agent.receipt(denied.members.digest)).code, 13);

  const proved = verify(await agent.bundle(first), readFileSync(`${homedir()}/.bizra/region/federation.json`));
  assert.deepEqual([proved.proof.accepted, proved.tool], [true, "Write"]);
  assert.ok(!proved.entry.includes("rhus"), "free text must stay beside the ledger, where it can be erased");
  await agent.close();
});

test("it refuses an input that JSON would change", async () => {
  for (const input of [{ amount: NaN }, { items: new Set([1]) }, { amount: 1n }, "\ud800"]) {
    await assert.rejects(new Client().call("never", "refund", input), TypeError);
  }
});

test("a lost response makes no second proof", async (t) => {
  const agent = new Client();
  const proof = await agent.sign("session.open", { session: crypto.randomUUID() });
  let first;
  const loses = await fakeNode(t, async (response) => {
    first = await agent.submit(proof);
    response.destroy();
  });
  const busy = await fakeNode(t, (response) => response.writeHead(503).end());

  const receipt = await new Client({ nodes: [loses.url, busy.url, `unix://${homedir()}/.bizra/node.sock`] }).submit(proof);
  assert.deepEqual([loses.bodies, busy.bodies], [[proof.submission], [proof.submission]]);
  assert.deepEqual([receipt.repeated, receipt.index], [true, first.index]);
});

for (const [name, status, body, requests, says] of [
  ["no leader", 503, '{"detail":"no leader"}', 3, /not responding.*no leader/],
  ["the receipt of another proof", 200, `{"code":0,"digest":"${"0".repeat(64)}"}`, 1, /not the receipt for this proof/],
  ["a redirect", 307, "", 1, /redirect/],
  ["too long a response", 200, " ".repeat((8 << 20) + 1), 3, /exceeds 8 MiB/],
]) {
  test(`after ${name}, the proof can be submitted again`, async (t) => {
    const agent = new Client();
    const proof = await agent.sign("session.open", { session: crypto.randomUUID() });
    const node = await fakeNode(t, (response) => response.writeHead(status, { Location: "/" }).end(body));

    const error = await new Client({ nodes: node.url, retries: 2 }).submit(proof).catch((error) => error);
    assert.ok(error instanceof Undecided, error);
    assert.match(error.message, says);
    assert.deepEqual([node.bodies.length, error.cause instanceof Unreachable], [requests, requests > 1]);
    assert.equal((await agent.submit(error.proof)).state, "init");
  });
}
