// Strict JSON, its canonical form, and readers that check the form of a value. JSON.parse cannot do this work: it accepts
// repeated fields and lone surrogates, and forgets how a number was written.

/** A Fault says why a part of a bundle or a document is not valid. */
export class Fault extends Error {}

export function need(ok: unknown, otherwise: string): asserts ok {
  if (!ok) throw new Fault(otherwise);
}

/** attempt returns undefined if f throws. */
export function attempt<T>(f: () => T): T | undefined {
  try { return f(); } catch { return undefined; }
}

/** A number keeps its text, because the canonical form does. An object is a Map, so that no name is special. */
export type Json = null | boolean | string | { number: string } | Json[] | Map<string, Json>;

export const utf8 = (s: string) => new TextEncoder().encode(s);
export const fromUtf8 = (b: Uint8Array) => attempt(() => new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(b));
const loneSurrogate = /\p{Cs}/u;

/** parse reads one JSON value. bytesMax limits both the text and its canonical form. */
export function parse(input: string | Uint8Array, bytesMax: number, depthMax: number): Json {
  need(typeof input === "string" || ArrayBuffer.isView(input), "pass the text or the bytes of the file, not a parsed value");
  need(input.length <= bytesMax && (typeof input !== "string" || utf8(input).length <= bytesMax), `input exceeds the limit of ${bytesMax} bytes`);
  const source = typeof input === "string" ? input : fromUtf8(input);
  need(source !== undefined && !loneSurrogate.test(source), "input is not valid UTF-8");
  const tokens = /[ \t\n\r]*([[\]{},:]|"[^"\\]*(?:\\.[^"\\]*)*"|true|false|null|-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|$)/y;
  let at = 0;
  const expect = (ok: unknown, what: string) => need(ok, `character ${at}: expected ${what}`);
  const next = () => { at = tokens.lastIndex; return tokens.exec(source)?.[1]; };
  const string = (token = ""): string => {
    const s = token[0] === '"' ? attempt(() => JSON.parse(token) as string) : undefined;
    expect(s !== undefined && !loneSurrogate.test(s), "a valid string");
    return s!;
  };
  const each = (end: string, read: (token?: string) => void) => {
    let token = next();
    if (token === end) return;
    for (read(token); (token = next()) === ",";) read(next());
    expect(token === end, `',' or '${end}'`);
  };
  const value = (token = "", depth: number): Json => {
    if (token[0] === '"') return string(token);
    if (/^[tfn]/.test(token)) return JSON.parse(token) as boolean | null;
    if (token !== "[" && token !== "{") return expect(token.length <= 512 && Number.isFinite(parseFloat(token)), "a JSON value"), { number: token };
    need(depth < depthMax, `arrays and objects are nested more than ${depthMax} deep`);
    const elements: Json[] = [], members = new Map<string, Json>();
    if (token === "[") return each("]", (t) => elements.push(value(t, depth + 1))), elements;
    each("}", (t) => {
      const name = string(t);
      if (members.has(name)) throw new Fault(`an object has duplicate key ${quote(name)}`);
      expect(next() === ":", "':'");
      members.set(name, value(next(), depth + 1));
    });
    return members;
  };
  const v = value(next(), 0);
  expect(next() === "", "end of input");
  need(canonical(v).length <= bytesMax, `the canonical form exceeds the limit of ${bytesMax} bytes`);
  return v;
}

/** parseExactly is JSON.parse, but returns a BigInt for an integer that a number would round. */
export const parseExactly = (text: string) => JSON.parse(text, (_, value, { source = "" }: { source?: string } = {}) =>
  !Number.isSafeInteger(value) && /^-?\d+$/.test(source) ? BigInt(source) : value);

// Names are sorted by code point. JavaScript compares UTF-16 units, so move the surrogates behind all others.
const sortKey = (s: string) => s.replace(/[\ud800-\uffff]/g, (c) => String.fromCharCode(c.charCodeAt(0) + (c < "\ue000" ? 0x2000 : -0x800)));

/** canonical returns the text that is hashed, which is ASCII. It leaves out the field of v with the name without. */
export function canonical(v: Json, without?: string): string {
  if (Array.isArray(v)) return `[${v.map((e) => canonical(e)).join()}]`;
  if (v instanceof Map) {
    const members = [...v].filter(([name]) => name !== without).map(([name, e]) => [sortKey(name), `${canonical(name)}:${canonical(e)}`]);
    return `{${members.sort(([a], [b]) => a < b ? -1 : 1).map((m) => m[1]).join()}}`;
  }
  return numberText(v) ?? JSON.stringify(v).replace(/[\x7f-\uffff]/g, (c) => "\\u" + c.charCodeAt(0).toString(16).padStart(4, "0"));
}

/** quote makes an untrusted text safe for a message. */
export const quote = (s: string) => canonical(s.slice(0, 128));
export const numberText = (v?: Json) => v && typeof v === "object" && "number" in v ? v.number : undefined;

/** A Form reads a value or throws a Fault. v is undefined for a missing field, and at names the field. */
export type Form<T> = (v: Json | undefined, at: string) => T;

export const form = <T>(what: string, read: (v?: Json) => T | undefined): Form<T> => (v, at) => {
  const t = read(v);
  need(t !== undefined, v === undefined ? `${at} is missing` : `${at} must be ${what}`);
  return t;
};
export const where = <T>(f: Form<T>, what: string, ok: (t: T, v: Json) => unknown): Form<T> => (v, at) => {
  const t = f(v, at);
  need(ok(t, v!), `${at} must be ${what}`);
  return t;
};
export const optional = <T>(f: Form<T>): Form<T | undefined> => (v, at) => v === undefined ? v : f(v, at);
export const nullable = <T>(f: Form<T>): Form<T | null> => (v, at) => v === null ? v : f(v, at);
export const anyObject = form("an object", (v) => v instanceof Map ? v : undefined);
export const bool = form("true or false", (v) => typeof v === "boolean" ? v : undefined);
export const text = (bytesMax: number) => form(`a string of at most ${bytesMax} bytes`, (v) => typeof v === "string" && utf8(v).length <= bytesMax ? v : undefined);
export const match = (pattern: RegExp, what = `like ${pattern}`) => form(what, (v) => typeof v === "string" && pattern.test(v) ? v : undefined);
export const oneOf = (...names: string[]) => form(names.join(" or "), (v) => names.find((name) => name === v));
export const hex = (bytes: number) => match(new RegExp(`^[0-9a-f]{${2 * bytes}}$`), `${2 * bytes} lowercase hex digits`);
export const fraction = form("a number from 0 to 1", (v) => [Number(numberText(v))].find((f) => f >= 0 && f <= 1));
export const int = (min = -(2n ** 63n), max = 2n ** 63n - 1n) => form(min === max ? `${min}` : `an integer from ${min} to ${max}`,
  (v) => /^-?\d+$/.test(numberText(v) ?? "") ? [BigInt(numberText(v)!)].find((n) => n >= min && n <= max) : undefined);

export const list = <T>(f: Form<T>, max: number, min = 0): Form<T[]> => (v, at) =>
  form(`an array of ${min} to ${max} elements`, (v) => Array.isArray(v) && v.length >= min && v.length <= max ? v : undefined)(v, at).map((e, i) => f(e, `${at}[${i}]`));

/** open reads the fields of shape, and ignores all others. See "Later releases" in docs/spec/protocol.md. */
export const open = <S extends Record<string, Form<unknown>>>(shape: S): Form<{ [K in keyof S]: ReturnType<S[K]> }> => (v, at) =>
  Object.fromEntries(Object.entries(shape).map(([name, f]) => [name, f(anyObject(v, at).get(name), `${at}.${name}`)])) as never;

/** object reads an object that has no other fields than those of shape. */
export const object = <S extends Record<string, Form<unknown>>>(shape: S): Form<{ [K in keyof S]: ReturnType<S[K]> }> => (v, at) => {
  const read = open(shape)(v, at);
  for (const name of anyObject(v, at).keys()) if (!Object.hasOwn(shape, name)) throw new Fault(`${at} has unknown field ${quote(name)}`);
  return read;
};
