/** Adds the location to the errors that nodes and workflows throw. */

import { AgentmaticError } from "../../errors.ts";
import { describeLocation } from "../../run/errors/error-location.ts";
import { pointStackAtCause } from "../../run/errors/serialize-error-cause.ts";
import { isUnknownOutcome } from "../../run/errors/unknown-outcome.ts";
import { isObject } from "../../run/request/field-validators.ts";
import { unwrapBlockedRequest } from "../../run/residency/outbound/check-request.ts";
import { toSafeMessage } from "../../util/safe-error.ts";
import type { Plan } from "../graph/execution-plan.ts";
import { isControlFlowException, isLostResult } from "./control-flow-exceptions.ts";

/** Errors raised by subgraphs. The engine assigned their codes, so the codes are preserved. */
const subgraphErrors: WeakSet<object> = new WeakSet();

export function tagSubgraphError(thrown: unknown): unknown {
  if (AgentmaticError.is(thrown)) subgraphErrors.add(thrown);
  return thrown;
}

/** Maps the error of a durable call to the call's name. */
const callNamesByError: WeakMap<object, string> = new WeakMap();

/** Tags an error with its call's name without wrapping it, so that the node can still catch the original error. */
export function tagCallError(thrown: unknown, name: string): unknown {
  if (isObject(thrown) && !isControlFlowException(thrown) && !callNamesByError.has(thrown))
    callNamesByError.set(thrown, name);
  return thrown;
}

export function isCallError(thrown: unknown): boolean {
  return isObject(thrown) && callNamesByError.has(thrown);
}

const hintsByError: WeakMap<object, string> = new WeakMap();

/** Adds advice to the message of the node's error, without changing the error that the function has thrown. */
export function tagErrorHint(thrown: unknown, hint: string): void {
  if (isObject(thrown)) hintsByError.set(thrown, hint);
}

/** Adds the location to a timeout or circuit breaker error. */
export function wrapPolicyError(plan: Plan, node: string, thrown: unknown): unknown {
  if (!AgentmaticError.is(thrown, "Timeout", "CircuitOpen") || thrown.details.node !== undefined) return thrown;
  const { code, details, message, retryAfterMs, cause } = thrown;
  return new AgentmaticError(code, joinMessage(describeLocation(plan, [node]), node, message), {
    cause,
    details: { ...details, node },
    ...(retryAfterMs === undefined ? {} : { retryAfterMs }),
  });
}

/** Wraps every node error, so that an error code thrown by user code is never mistaken for a store error. */
export function wrapNodeError(plan: Plan, node: string, caught: unknown): AgentmaticError {
  const thrown = unwrapBlockedRequest(caught);
  const isFromSubgraph = AgentmaticError.is(thrown) && subgraphErrors.has(thrown);
  const task = isObject(thrown) ? callNamesByError.get(thrown) : undefined;
  const location = `${describeLocation(plan, [node])}${task === undefined ? "" : `, task "${task}"`}`;
  const origin = { node, ...(task === undefined ? {} : { task }) };
  const hint = isObject(caught) && hintsByError.has(caught) ? ` (${hintsByError.get(caught)})` : "";
  if (isFromSubgraph || AgentmaticError.is(thrown, "BudgetExceeded", "CircuitOpen", "ResidencyViolation", "Timeout")) {
    const details = { ...thrown.details, ...origin };
    const wrapped = new AgentmaticError(thrown.code, `${joinMessage(location, task, thrown.message)}${hint}`, {
      cause: thrown,
      details,
      ...(thrown.retryAfterMs === undefined ? {} : { retryAfterMs: thrown.retryAfterMs }),
    });
    return pointStackAtCause(wrapped);
  }
  const message = `${location}: ${toSafeMessage(AgentmaticError.from(thrown).message, thrown)}${hint}`;
  const details = isLostResult(thrown) || isUnknownOutcome(thrown) ? { ...thrown.details, ...origin } : origin;
  return pointStackAtCause(new AgentmaticError("NodeFailed", message, { cause: thrown, details }));
}

/** Prefixes the message with the location. A timeout's message starts with the name that ends the location, so that name is dropped. */
function joinMessage(location: string, name: string | undefined, message: string): string {
  const subject = `"${name}" `;
  return message.startsWith(subject) ? `${location} ${message.slice(subject.length)}` : `${location}: ${message}`;
}
