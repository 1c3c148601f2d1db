// JSON.stringify would hide things from the guard: it drops the content of a Map, writes a Buffer as numbers and believes toJSON.
import { isUtf8 } from "node:buffer";
import { types } from "node:util";

const depthMax = 20;
const valuesMax = 1_000_000;
const bytesMax = 30 << 20;

/**
 * Returns JSON that shows everything that can be read from a value. It throws if the value is too large, and never cuts it.
 * It also throws for a decimal number that a rule would have to round. Without `exact`, such a number becomes text.
 */
export function encode(root: unknown, exact = true): string {
  let count = 0;
  const visit = (value: unknown, parents: object[]): string => {
    if (++count > valuesMax || parents.length > depthMax) throw new Error(`input has more than ${valuesMax} values or ${depthMax} levels`);
    if (value === null || value === undefined) return "null";
    if (typeof value === "boolean" || typeof value === "bigint" || Number.isFinite(value)) return String(value);
    if (typeof value === "function") return quote(`[function ${value.name}]`);
    if (typeof value !== "object") return quote(String(value));
    if (parents.includes(value)) return quote("[cycle]");
    const inner = (item: unknown) => visit(item, [...parents, value]);
    if (types.isDate(value)) return inner(Date.prototype.toJSON.call(value));
    if (types.isNumberObject(value)) return inner(value.valueOf());
    if (value instanceof URL || types.isStringObject(value)) return quote(String(value));
    if (types.isAnyArrayBuffer(value)) return inner(Buffer.from(value));
    if (ArrayBuffer.isView(value)) {
      const bytes = Buffer.from(value.buffer, value.byteOffset, value.byteLength);
      return inner(isUtf8(bytes) ? bytes.toString() : { text: bytes.toString(), base64: bytes.toString("base64") });
    }
    if (Array.isArray(value) || types.isSet(value)) return `[${Array.from(value, inner).join()}]`;

    const text = scalarOf(value);
    if (text !== undefined) return numeral.test(text) || "toFixed" in value ? decimal(text, exact) : quote(text);

    const names = new Set<string>();
    const written = members(value).map(([key, item]) => {
      let name = (typeof key === "string" ? key : inner(key)).toWellFormed();
      if (names.has(name)) name += ` #${names.size}`; // a Map may have the keys 1 and "1"
      names.add(name);
      return `${quote(name)}:${inner(item)}`;
    });
    return `{${written.join()}}`;
  };
  const text = visit(root, []);
  if (Buffer.byteLength(text) > bytesMax) throw new Error(`input exceeds the limit of ${bytesMax} bytes`);
  return text;
}

// A lone surrogate becomes U+FFFD, as it does when Node writes it to a file or a socket.
const quote = (text: string) => JSON.stringify(text.toWellFormed());

const numeral = /^-?(0|[1-9]\d*)(\.\d+)?(e[+-]\d+)?$/;

// scalarOf returns the text of a value whose class writes it as one string or number, such as a decimal number, a date or an id.
// A toJSON of the object itself does not count, because it could hide the other properties.
function scalarOf(value: object): string | undefined {
  const { toJSON } = value as { toJSON?: unknown };
  if (typeof toJSON !== "function" || Object.hasOwn(value, "toJSON")) return undefined;
  const written = toJSON.call(value);
  return typeof written === "string" || typeof written === "number" ? String(written) : undefined;
}

// decimal returns the JSON number with the same value as a text. A whole number keeps its digits, as a BigInt does.
function decimal(text: string, exact: boolean): string {
  if (/^-?[1-9]\d*$/.test(text)) return text;

  const nearest = String(Number(text));
  if (numeral.test(text) && numeral.test(nearest) && significant(text) === significant(nearest)) return nearest;
  if (exact) throw new Error(`rules cannot compare the number ${text.slice(0, 60)} exactly: use a finite number of up to 15 digits`);
  return quote(text);
}

const significant = (numeral: string) => numeral.replace(/e.*|[-.]/g, "").replace(/^0+|0+$/g, "");

// members returns an object's properties, and also its own descriptions of itself, which may show private fields.
function members(value: object): [unknown, unknown][] {
  if (types.isMap(value) || value instanceof URLSearchParams || value instanceof Headers) return [...value];
  const object = value as Record<string, unknown>;
  const names = Object.getOwnPropertyNames(value).filter((name) => !(name === "stack" && value instanceof Error));
  const found = names.map((name): [string, unknown] => [name, object[name]]).filter(([, item]) => item !== undefined);
  for (const name of ["toJSON", "toString"]) {
    const method = object[name];
    if (typeof method === "function" && method !== Object.prototype.toString) found.push([`${name}()`, method.call(value)]);
  }
  return found;
}
