/** Applies the `signals` and `progress` schemas of a workflow. Its `input` schema is that of its START channel. */
import { invalid } from "../../errors.ts";
import type { Plan } from "./execution-plan.ts";
import { isThenable, parseWithSchema, type StandardSchema } from "./standard-schema.ts";

/** Returns undefined if the graph takes any signal. Throws `InvalidArgument` for a name that it does not declare. */
export function findSignalSchema({ name: graph, signalSchemas }: Plan, name: string): StandardSchema | undefined {
  if (signalSchemas) checkSignalIsDeclared(graph, [...signalSchemas.keys()], name);
  return signalSchemas?.get(name);
}

/** Throws `InvalidArgument`. */
export function checkSignalIsDeclared(graph: string, declared: readonly string[], name: string): void {
  if (declared.includes(name)) return;
  const list = declared.join(", ") || "none";
  throw invalid("name", `workflow "${graph}" has no signal "${name}" in its signals option, which lists: ${list}`);
}

/** Throws `InvalidArgument` for a signal that the workflow would never take. */
export async function checkSignalPayload(plan: Plan, name: string, payload: unknown): Promise<void> {
  const schema = findSignalSchema(plan, name);
  if (!schema) return;
  const location = payload === undefined ? "payload (a missing one counts as null)" : "payload";
  // The wait parses the payload again, so the output is dropped here and a transform applies once.
  await parseWithSchema(schema, payload ?? null, location);
}

/** Returns the schema's output. Throws `InvalidArgument`. */
export function parseProgress({ progressSchema }: Plan, value: unknown): unknown {
  if (!progressSchema) return value;
  const parsed = parseWithSchema(progressSchema, value, "progress");
  if (!isThenable(parsed)) return parsed;
  parsed.then(undefined, () => undefined);
  throw invalid("progress", "its schema must be synchronous, because ctx.progress() is");
}
