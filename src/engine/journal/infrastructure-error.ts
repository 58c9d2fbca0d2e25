/** Separates infrastructure errors, which another attempt may recover from, from errors of the graph itself. */
import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { isInfrastructureError } from "../../run/errors/transient-store-errors.ts";
import { retryStoreCall } from "./store-retry.ts";

/** Wraps a store error, a lost lease or a drain. Errors thrown by nodes are never wrapped in it. */
export class InfrastructureError {
  readonly error: AgentmaticError;

  constructor(thrown: unknown) {
    this.error = AgentmaticError.from(thrown);
  }
}

/** Retries a store call of an attempt. If it keeps failing, the error is not mistaken for one of the graph. */
export function callStore<T>(ports: Ports, call: () => Promise<T>): Promise<T> {
  return asInfrastructureCall(retryStoreCall(ports, call));
}

export function asInfrastructureCall<T>(work: Promise<T>): Promise<T> {
  return work.catch(throwInfrastructureError);
}

function throwInfrastructureError(thrown: unknown): never {
  throw new InfrastructureError(thrown);
}

/** Throws the store's own error, for a caller that wraps it again. */
export function unwrapStoreError(thrown: unknown): never {
  throw thrown instanceof InfrastructureError ? thrown.error : thrown;
}

/** Whether another attempt may succeed, by continuing from the last commit. */
export function isRecoverable({ error }: InfrastructureError): boolean {
  return error.code === "FencedOut" || error.code === "Conflict" || isInfrastructureError(error);
}
