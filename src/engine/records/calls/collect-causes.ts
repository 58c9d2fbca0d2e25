import { readProperty } from "../../../util/read-property.ts";
import { originalError } from "./stored-error.ts";

/** Limits the traversal of error causes to twice the number of calls that a task may make. */
const maxCauses = 20_000;

export function collectCauses(thrown: unknown): ReadonlySet<unknown> {
  const causes = new Set([thrown]);
  for (const cause of causes) {
    if (causes.size > maxCauses) break;
    const errors = readProperty(cause, "errors");
    causes.add(readProperty(cause, "cause")).add(originalError(cause));
    if (Array.isArray(errors)) for (const error of errors) causes.add(error);
  }
  return causes;
}
