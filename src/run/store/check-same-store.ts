/** Checks that a coordinator and a worker use the same store. Two private memory stores are allowed to differ. */
import { AgentmaticError } from "../../errors.ts";
import type { StoreRef } from "../worker-protocol-types.ts";

const separator = " ";

/** The id of several stores that are used as one. */
export function joinStoreIds(ids: readonly string[]): string {
  return ids.join(separator);
}

/** `ours` may combine one store per zone, in which case the worker's must be one of them. */
export function isSameStore(ours: Pick<StoreRef, "id">, theirs: Pick<StoreRef, "id">): boolean {
  return ours.id === theirs.id || ours.id.split(separator).includes(theirs.id);
}

/** Throws `FailedPrecondition` if the stores differ. */
export function checkSameStore(coordinators: StoreRef, workers: StoreRef): void {
  if (isSameStore(coordinators, workers) || !(coordinators.shared || workers.shared)) return;
  const text = `Store mismatch: the coordinator's store is ${describe(coordinators)}, the worker's is ${describe(workers)}. Configure both with the same store.`;
  throw new AgentmaticError("FailedPrecondition", text);
}

function describe({ kind, id, region }: StoreRef): string {
  return `${kind} ${id}${region === "" ? "" : ` in ${region}`}`;
}
