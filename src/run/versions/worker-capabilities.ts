/** Decides which releases can share a cluster: this one and 0.6. */
import { AgentmaticError } from "../../errors.ts";
import type { WorkerInfo } from "../worker-protocol-types.ts";

/** Every worker sends these names, because a coordinator of 0.6 refuses or starves a worker that lacks one. */
export const workerCapabilities: readonly string[] = [
  "call-identity",
  "call-options",
  "chain-limits",
  "child-residency",
  "child-runs",
  "cleanup",
  "context-schema",
  "delayed-start",
  "event-replay",
  "kept-messages",
  "named-replay",
  "object-deltas",
  "result-data",
  "retry-from",
  "stated-owner",
  "steering",
  "step-records",
  "tool-fingerprint",
  "turn-files",
];

/** Throws `FailedPrecondition` for a worker that is older than 0.6. */
export function checkWorkerRelease(address: string, { packageVersion, capabilities = [] }: WorkerInfo): void {
  if (packageVersion.localeCompare("0.6", "en", { numeric: true }) >= 0) return;
  // A bundled worker of 0.6 reports no version, but no older one has all the capabilities.
  if (workerCapabilities.every((name) => capabilities.includes(name))) return;
  const release = packageVersion ? `agentmatic ${packageVersion}` : "an unknown version of agentmatic";
  const text = `Worker ${address} gets no runs: it has ${release}, and this coordinator needs 0.6 or later.`;
  throw new AgentmaticError("FailedPrecondition", text, { details: { reason: "outdated-worker" } });
}
