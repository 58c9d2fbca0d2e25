/** Reports why a source database, or a value in it, cannot be imported. */

import { AgentmaticError } from "../../../src/errors.ts";
import type { SerializedValue } from "../../../src/storage/checkpoint/langgraph/multi-value-envelope.ts";

/** Reports that a listed checkpoint has disappeared. Continuing would import an incomplete history. */
export function sourceChangedError(threadId: string): AgentmaticError {
  return new AgentmaticError(
    "Conflict",
    `from: checkpoints of thread ${threadId} were deleted during the import; import it again`,
  );
}

/** @throws `Unsupported` if the value was written by LangGraph for Python. */
export function toSerializedValue(type: string | null, data: Uint8Array, where: string): SerializedValue {
  if (type === "msgpack" || type === "pickle") {
    const text = `${where} was written by LangGraph for Python (${type}), which LangGraph.js cannot read`;
    throw new AgentmaticError("Unsupported", text);
  }
  return [type ?? "json", data];
}

export function missingTablesError(database: string): AgentmaticError {
  return new AgentmaticError(
    "FailedPrecondition",
    `from: ${database} has no LangGraph.js checkpoint tables. Check the database URL and schema.`,
  );
}
