/** Separates infrastructure errors, which another attempt may recover from, from errors of the graph itself. */
import { AgentmaticError, type ErrorCode } from "../../errors.ts";
import { infrastructureCodes } from "../../run/errors/transient-store-errors.ts";

/** Wraps a store error, a lost lease or a drain. Errors thrown by nodes are never wrapped in it. */
export class InfrastructureError {
  readonly error: AgentmaticError;

  constructor(thrown: unknown) {
    this.error = AgentmaticError.from(thrown);
  }
}

export function asInfrastructureCall<T>(work: Promise<T>): Promise<T> {
  return work.catch(throwInfrastructureError);
}

function throwInfrastructureError(thrown: unknown): never {
  throw new InfrastructureError(thrown);
}

/** After an infrastructure error with one of these codes, another attempt continues from the last commit. */
export const recoverableCodes: readonly ErrorCode[] = ["FencedOut", "Conflict", ...infrastructureCodes];
