/** Describes a node's final failure to its error handler. */
import type { ErrorCode } from "../../errors.ts";
import { readProperty } from "../../util/read-property.ts";
import { describeThrown } from "./describe-thrown-value.ts";
import { codeOf } from "./error-classification.ts";

/** Describes a node's failure to its error handler. */
export interface NodeErrorInfo {
  readonly node: string;
  /** The last error. `details` holds machine-readable context, such as a timeout's `kind` and `limitMs`. */
  readonly error: {
    readonly code: ErrorCode;
    readonly message: string;
    readonly details?: Readonly<Record<string, string | number | boolean>>;
  };
  /** The number of attempts made. */
  readonly attempts: number;
  /** The node's input. */
  readonly input: unknown;
}

/** Builds the error handler's argument from any thrown value, without throwing. */
export function toNodeErrorInfo(node: string, thrown: unknown, attempts: number, input: unknown): NodeErrorInfo {
  const details = detailsOf(thrown);
  const error = {
    code: codeOf(thrown) ?? "NodeFailed",
    message: describeThrown(thrown),
    ...(details ? { details } : {}),
  };
  return { node, error, attempts, input };
}

function detailsOf(thrown: unknown): NodeErrorInfo["error"]["details"] | undefined {
  const details = codeOf(thrown) === undefined ? undefined : readProperty(thrown, "details");
  if (typeof details !== "object" || details === null) return undefined;
  const facts = Object.entries(details).filter(([, fact]) => ["string", "number", "boolean"].includes(typeof fact));
  return facts.length > 0 ? Object.fromEntries(facts) : undefined;
}
