import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import * as sdk from "bizra/verify";
import { digestOf, hexToBytes, signedProof, signedText } from "../dist/verify/crypto.js";
import { headerOf } from "../dist/verify/federation.js";
import { canonical, parse, parseExactly } from "../dist/verify/json.js";
import { build, file } from "../page.js";

const vectors = (name) => JSON.parse(readFileSync(new URL(`../../../test/testdata/vectors/${name}.json`, import.meta.url), "utf8"));
const { cases, documents } = vectors("bundles");
const named = (name) => cases.filter((c) => c.name === name).flatMap((c) => [c.bundle, documents[c.document]]);

function verdict({ verify, VerifyError }, ...args) {
  try {
    return { fails: "", attested: verify(...args).attested };
  } catch (e) {
    assert.ok(e instanceof VerifyError, e);
    return { fails: e.step, attested: false };
  }
}

test("the verifier of the pages is a fresh build", () => {
  assert.ok(readFileSync(file, "utf8") === build(), "node/ui/static/verifier.js is out of date: run `npm run build-page` in sdk/typescript");
});

test("the package and the pages refuse every forged history", async () => {
  const page = await import(`data:text/javascript;base64,${readFileSync(file, "base64")}`);
  for (const verifier of [sdk, page]) {
    for (const c of vectors("histories").cases) assert.equal(verdict(verifier, c.bundle, c.trusted).fails, c.fails, c.name);
  }
});

test("the package and the pages agree with every shared vector", async () => {
  const page = await import(`data:text/javascript;base64,${readFileSync(file, "base64")}`);
  assert.ok(cases.some((c) => c.valid) && cases.some((c) => !c.valid));
  for (const verifier of [sdk, page]) {
    const wrong = cases.map((c) => ({ name: c.name, want: [c.fails, c.attested], got: Object.values(verdict(verifier, c.bundle, documents[c.document], { ledger: c.ledger })) }));
    assert.deepEqual(wrong.filter((c) => `${c.got}` !== `${c.want}`), []);
  }
});

test("a valid bundle says what it proves", () => {
  const proved = sdk.verify(...named("a state and a text").map((text) => Buffer.from(text)));
  assert.deepEqual([proved.region, proved.cosigners, proved.attachments], ["a", ["b", "c"], ["Ada asked for it ✓"]]);
  assert.deepEqual([proved.proof.agent, proved.proof.action, proved.proof.data.session, proved.proof.accepted], ["alice", "session.open", "s1", true]);
  const tip = { hash: proved.proof.digest, state: "init", index: proved.index };
  assert.deepEqual(proved.session, { id: "s1", opener: "alice", agents: [], tips: [tip], last: tip, nodes: 1 });
});

test("a proof's data keeps every digit of an integer", () => {
  assert.deepEqual(parseExactly("[1234567890123456789,7,0.5,1e+30]"), [1234567890123456789n, 7, 0.5, 1e30]);
});

test("a valid bundle says who approved", () => {
  assert.deepEqual(["an approved call", "a call that waits"].map((name) => sdk.verify(...named(name)).approver), ["fay", undefined]);
});

test("a valid bundle reports only what is proven about a call", () => {
  const calls = cases.filter((c) => c.proves);
  assert.ok(calls.length);
  for (const c of calls) {
    const { call, approval, approver } = sdk.verify(...named(c.name), { ledger: c.ledger });
    const got = { approval: approval?.kind, approver, bound: approval?.bound, request: approval?.request,
      verdict: call.verdict, arguments: call.arguments, policy_hash: call.policyHash, result: call.result };
    assert.deepEqual(Object.fromEntries(Object.entries(got).filter(([, value]) => value)), c.proves, c.name);
  }
});

test("a valid bundle has the signed and the added effects, and says what was not repeated", () => {
  const call = sdk.verify(...named("an approved call"));
  assert.deepEqual([call.tool, call.effects.map((e) => e.what)], ["refund", ["money"]]);
  assert.match(call.steps.find((s) => s.name === "entry").result, /tool "refund".*was not replayed/);
  assert.deepEqual(sdk.verify(...named("an outcome with every field")).effects.map((e) => e.what), ["files"]);
});

test("the entry of a child is never taken for an own one", () => {
  const trees = cases.filter((c) => c.ledger);
  assert.ok(trees.length);
  for (const c of trees) {
    const proved = sdk.verify(...named(c.name), { ledger: c.ledger });
    assert.deepEqual([proved.ledger, proved.levelsNotChecked, verdict(sdk, ...named(c.name)).fails], [c.ledger, c.above ?? 0, c.ledger.includes(">") ? "path" : ""], c.name);
    for (const ledger of ["test/b", c.ledger.slice(0, -1), `${c.ledger} > shop > shop/a`]) {
      assert.equal(verdict(sdk, ...named(c.name), { ledger }).fails, "path", `${c.name}, as ${ledger}`);
    }
  }
});

test("the path says what the protocol page says", () => {
  const { path } = sdk.verify(...named("three levels"), { ledger: "test/a > europe > europe/a > acme > acme/a" }), text = path.map((l) => `path: ${l.ledger}\n  ${l.proves}\n`).join("");
  assert.ok(path.length === 3 && readFileSync(new URL("../../../docs/spec/protocol.md", import.meta.url), "utf8").includes(text), text);
});

test("a document must have the digest that the caller expects", () => {
  const [bundle, document] = named("a proof, one region");
  for (const [digest, fails] of [[digestOf(`bizra-federation-v1:${headerOf(document)}`), ""], ["0".repeat(64), "trust"], ["", "trust"]]) {
    assert.equal(verdict(sdk, bundle, document, { digest }).fails, fails, digest);
  }
});

test("input that is no JSON text gives a VerifyError", () => {
  const [bundle, document] = named("a text");
  const bad = [undefined, null, 7, JSON.parse(bundle), "", "[".repeat(100_000), `"${"\\n".repeat(250_000)}`, `\ufeff${bundle}`, bundle.replace("Ada", "\ud800"),
    Buffer.from(bundle.replace("Ada", "\xff"), "latin1"), bundle.replace("{", '{"__proto__":{},')];
  for (const [i, input] of bad.entries()) {
    assert.deepEqual([verdict(sdk, input, document).fails, verdict(sdk, bundle, input).fails], ["form", "trust"], `input ${i}`);
  }
});

test("sizes and depth have limits", () => {
  const [bundle, document] = named("a text");
  assert.equal(verdict(sdk, bundle.padEnd(512 << 10), document.padEnd(1 << 20)).fails, "");
  assert.equal(verdict(sdk, bundle.padEnd((512 << 10) + 1), document).fails, "form");
  assert.equal(verdict(sdk, bundle, document.padEnd((1 << 20) + 1)).fails, "trust");
  const nested = (depth) => bundle.replace('"entry":{', `"entry":{"a":${"[".repeat(depth - 2)}${"]".repeat(depth - 2)},`);
  assert.deepEqual([35, 36].map((depth) => verdict(sdk, nested(depth), document).fails), ["inclusion", "form"]);
});

test("the canonical form agrees with the shared vectors", () => {
  for (const c of vectors("canonical").cases) assert.equal(canonical(parse(c.json, 1 << 20, 32)), c.canonical);
});

test("signatures get the verdicts of a region", () => {
  for (const c of vectors("signatures").cases) {
    assert.deepEqual([signedProof(c.key, c.message, c.signature), signedText(c.key, hexToBytes(c.message), c.signature)], [c.proof, c.other], c.name);
  }
});

test("requireProof permits only the expected call", () => {
  const all = vectors("permissions");
  for (const one of all.cases) {
    const expected = { ...one, arguments: JSON.parse(one.arguments), maxAge: one.max_age_seconds * 1000, allowUnattested: one.allow_unattested };
    const require = () => sdk.requireProof(all.bundles[one.bundle], all.documents[one.document], expected);
    if (one.refused) assert.throws(require, (e) => e instanceof sdk.VerifyError && e.message.includes(one.refused), one.name);
    else assert.equal(require(), all.key, one.name);
  }
});
