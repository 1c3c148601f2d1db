// The AI SDK passes on only a schema's result, so the adapter wraps the schema to learn what it has generated.
import { asSchema, jsonSchema, type Tool } from "ai";
import { findGenerated, without, type Path } from "../generated.js";

/** The paths of the generated defaults in a validated input. */
const generated = new WeakMap<object, Path[]>();

/** Returns a validated input as the guard sees it, without generated defaults. */
export const seenOf = (given: unknown): unknown => without(given, generated.get(Object(given)) ?? []);

/** Returns an equivalent schema whose results {@link seenOf} knows. */
export function trackGenerated(inputSchema: Tool["inputSchema"]): Tool["inputSchema"] {
  const schema = asSchema(inputSchema);
  if (!schema.validate) return inputSchema;

  // Each request gets a new JSON schema, because a model may copy the default in it.
  return () => jsonSchema(() => asSchema(inputSchema).jsonSchema, {
    validate: async (written) => {
      const result = await schema.validate!(written);
      if (result.success) generated.set(Object(result.value), await findGenerated(inputSchema, written));
      return result;
    },
  });
}
