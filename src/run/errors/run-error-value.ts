import { type AgentmaticError, type ErrorCause, type ErrorValue, errorValue } from "../../errors.ts";
import { toSafeError } from "../../util/safe-error.ts";
import { encodeThrown, maxEncodedChars } from "./copy/encode-thrown.ts";
import { listCauses } from "./serialize-error-cause.ts";

/**
 * Serializes the error that ended a run. The cause is included only if graph code threw it, because the errors of
 * store drivers may contain connection details.
 */
export function runErrorValue(error: AgentmaticError): ErrorValue {
  const isFromGraph = error.code === "NodeFailed" || error.code === "InvalidGraph" || "node" in error.details;
  const cause = isFromGraph ? serializeWithFields(error.cause) : undefined;
  return { ...toSafeError(errorValue(error)), ...(cause && { cause }) };
}

/** Spends the size limit on the innermost errors first, because the outer ones are mostly the engine's wrappers. */
function serializeWithFields(thrown: unknown): ErrorCause | undefined {
  let remainingChars = maxEncodedChars;
  return listCauses(thrown).reduceRight<ErrorCause | undefined>((cause, [value, fields]) => {
    const encoded = encodeThrown(value, fields.message, remainingChars);
    remainingChars -= encoded?.length ?? 0;
    return { ...fields, ...(encoded && { encoded }), ...(cause && { cause }) };
  }, undefined);
}
