// Finds the defaults that a schema generates anew for each call, such as a UUID. They would make each retry a new payment.
import { setTimeout } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";

export type Path = string[];

/** Applies a schema to the arguments that a model wrote. It returns undefined if they are invalid. */
export type Validate = (written: unknown) => Promise<unknown>;

/** Whether the default at a path is generated, for each schema. */
const probes = new WeakMap<object, Map<string, Promise<boolean>>>();

const isPlain = (value: unknown): value is Record<string, unknown> =>
  Array.isArray(value) || (value instanceof Object && Object.getPrototypeOf(value) === Object.prototype);

const valueAt = (root: unknown, path: Path): unknown => path.reduce((value, name) => Object(value)[name], root);

/** Returns a copy with another value at a path. With undefined, the copy lacks that member. */
function withValue(root: any, [name, ...rest]: Path, value: unknown): unknown {
  const copy = Array.isArray(root) ? [...root] : { ...root };
  copy[name] = rest.length > 0 ? withValue(root[name], rest, value) : value;
  if (copy[name] === undefined) delete copy[name];
  return copy;
}

function* addedPaths(given: unknown, written: unknown, parent: Path = []): Generator<Path> {
  if (!isPlain(given) || !isPlain(written)) return;
  for (const [name, value] of Object.entries(given)) {
    if (Object.hasOwn(written, name)) yield* addedPaths(value, written[name], [...parent, name]);
    else yield [...parent, name];
  }
}

async function isGenerated(validate: Validate, written: unknown, path: Path, value: unknown): Promise<boolean> {
  const yieldsValue = async (input: unknown) => isDeepStrictEqual(valueAt(await validate(input), path), value);

  await setTimeout(2); // a default may be the time
  if (await yieldsValue(written)) return false;

  // A default gives way to the model's value. Anything else, such as an amount at today's rate, is for the rules to see.
  return yieldsValue(withValue(written, path, value));
}

/** Returns the paths of the generated defaults in `given`, which the schema has made of `written`. */
export async function findGenerated(schema: object, validate: Validate, written: unknown, given: unknown): Promise<Path[]> {
  const known = probes.getOrInsertComputed(schema, () => new Map());
  const generated = [];
  for (const path of addedPaths(given, written)) {
    const name = JSON.stringify(path.map((part) => (/^\d+$/.test(part) ? 0 : part))); // the items of a list have one schema
    const probe = () => isGenerated(validate, written, path, valueAt(given, path)).catch(() => (known.delete(name), false));
    if (await known.getOrInsertComputed(name, probe)) generated.push(path);
  }
  return generated;
}

/** Returns the arguments without the members at these paths. */
export const without = (given: unknown, paths: Path[]): unknown => paths.reduce((rest, path) => withValue(rest, path, undefined), given);
