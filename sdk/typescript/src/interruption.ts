// Libraries name the cause in an error's class, name or code.
const kinds = /Timeout|Connection|Abort|Socket|ECONNRESET|ETIMEDOUT|EPIPE|ECONNABORTED/;

/** Reports whether an error or any of its causes leaves open what became of the tool's work. */
export function isInterruption(error: unknown, seen = new Set<unknown>()): boolean {
  if (!(error instanceof Object) || seen.has(error)) return false;
  seen.add(error);

  const { name, code, killed, signal, cause, errors } = error as Record<string, unknown>;
  const isKilled = killed === true || typeof signal === "string";
  const causes: unknown[] = Array.isArray(errors) ? [cause, ...errors] : [cause];
  return isKilled || kinds.test(`${error.constructor?.name} ${name} ${code}`) || causes.some((inner) => isInterruption(inner, seen));
}
