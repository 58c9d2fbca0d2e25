import type { HandoffReason } from "../../run/run-record.ts";

/** A change in the cluster, as passed to `observe` listeners. `atMs` is this process's monotonic time. */
export type CoordinatorEvent =
  | {
      readonly type: "handoff";
      readonly runId: string;
      readonly workerId: string;
      readonly reason: HandoffReason;
      readonly atMs: number;
    }
  /** Consensus became available or unavailable. Only peers emit this. */
  | { readonly type: "peers"; readonly problem: string | undefined }
  | { readonly type: "worker-up"; readonly workerId: string; readonly address: string }
  | {
      readonly type: "worker-down";
      readonly workerId: string;
      readonly address: string;
      readonly reason: "lost" | "silent";
    };
