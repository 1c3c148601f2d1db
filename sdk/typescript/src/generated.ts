// Finds the defaults that a Zod schema generates anew for each call, such as a UUID. They would make each retry a new payment.
// It looks into no transform or union, because a value from those may depend on what the model wrote.
import { setTimeout } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";

export type Path = string[];

/** What Zod 4 stores about a schema. Reading `defaultValue` calls the function that makes it, if there is one. */
interface Definition {
  type?: string;
  innerType?: unknown;
  element?: unknown;
  checks?: unknown[];
  check?: string;
  shape?: Record<string, unknown>;
  defaultValue?: unknown;
}

const definitionOf = (schema: unknown): Definition => Object(schema)._zod?.def ?? {};

const isGenerated = new WeakMap<Definition, Promise<boolean>>();

async function hasChangingDefault(definition: Definition): Promise<boolean> {
  const first = definition.defaultValue;
  await setTimeout(2); // it may be the time
  return !isDeepStrictEqual(first, definition.defaultValue);
}

/** Returns the paths at which a schema generates a default for the arguments that a model wrote. */
export async function findGenerated(schema: unknown, written: any, path: Path = []): Promise<Path[]> {
  const definition = definitionOf(schema);
  if (definition.checks?.some((check) => definitionOf(check).check === "overwrite")) return [];
  if (definition.type === "default" && written === undefined) {
    return (await isGenerated.getOrInsertComputed(definition, hasChangingDefault)) ? [path] : [];
  }
  if (definition.innerType && definition.type !== "catch") return findGenerated(definition.innerType, written, path);
  if (typeof written !== "object" || written === null) return [];

  const found = [];
  for (const name of Object.keys(definition.element ? written : (definition.shape ?? {}))) {
    found.push(...(await findGenerated(definition.element ?? definition.shape![name], written[name], [...path, name])));
  }
  return found;
}

function omit(value: any, [name, ...rest]: Path): unknown {
  const copy = Array.isArray(value) ? [...value] : { ...value };
  if (rest.length > 0) copy[name] = omit(value[name], rest);
  else delete copy[name];
  return copy;
}

/** Returns the arguments without the members at these paths. */
export const without = (given: unknown, paths: Path[]): unknown => paths.reduce(omit, given);
