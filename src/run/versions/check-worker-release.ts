import { AgentmaticError } from "../../errors.ts";
import type { WorkerInfo } from "../worker-protocol-types.ts";

/** Only consecutive releases can share a cluster. */
const oldestRelease = "0.7";

/** Throws `FailedPrecondition` for a worker that is older than the previous release. */
export function checkWorkerRelease(address: string, { packageVersion }: WorkerInfo): void {
  if (packageVersion.localeCompare(oldestRelease, "en", { numeric: true }) >= 0) return;
  const release = packageVersion ? `agentmatic ${packageVersion}` : "an unknown version of agentmatic";
  const text = `Worker ${address} gets no runs: it has ${release}, and this coordinator needs ${oldestRelease} or later.`;
  throw new AgentmaticError("FailedPrecondition", text, { details: { reason: "outdated-worker" } });
}
