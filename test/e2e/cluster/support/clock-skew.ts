/** Preload this module to skew a worker's wall clock. The monotonic clock is unaffected. */
import process from "node:process";

export const skewVariable = "AGENTMATIC_CLUSTER_SKEW_HOURS";

const skewMs = Number(process.env[skewVariable] ?? 0) * 3_600_000;
const now = Date.now;
Date.now = () => now() + skewMs;
