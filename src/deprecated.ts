/** Names that the main entry point keeps for released programs. Editors read the tag only on a single name. */

export {
  /** @deprecated This delay is not durable. Use `ctx.sleep` or `durableSleep`, or `setTimeout` for a plain delay. */
  sleep,
} from "./ports.ts";
export type {
  /** @deprecated Import it from `agentmatic/storage`. */
  AttemptRecord,
  /** @deprecated Internal. Only its type is exported. */
  anyone,
  /** @deprecated Import it from `agentmatic/storage`. */
  ChainLink,
  /** @deprecated Internal. Only its type is exported. */
  currentGraph,
  /** @deprecated Import it from `agentmatic/storage`. */
  DeletionMarkers,
  /** @deprecated Import it from `agentmatic/storage`. */
  HandoffReason,
  /** @deprecated Internal. Only its type is exported. */
  historyMax,
  /** @deprecated Internal. Only its type is exported. */
  isTerminal,
  /** @deprecated Internal. Only its type is exported. */
  keyOf,
  /** @deprecated Import it from `agentmatic/storage`. */
  LinkKind,
  /** @deprecated Internal. Only its type is exported. */
  logNames,
  /** @deprecated Internal. Only its type is exported. */
  movedVersion,
  /** @deprecated Import it from `agentmatic/storage`. */
  ParentRef,
  /** @deprecated Internal. Only its type is exported. */
  priorities,
  /** @deprecated Import it from `agentmatic/storage`. */
  RunAnswer,
  /** @deprecated Import it from `agentmatic/storage`. */
  RunKind,
  /** @deprecated Import it from `agentmatic/storage`. */
  RunOutcome,
  /** @deprecated Import it from `agentmatic/storage`. */
  RunParent,
  /** @deprecated Import it from `agentmatic/storage`. */
  RunRecord,
  /** @deprecated Import it from `agentmatic/storage`. */
  RunSpec,
  /** @deprecated Import it from `agentmatic/storage`. */
  RunState,
  /** @deprecated Internal. Only its type is exported. */
  runStatuses,
  /** @deprecated Import it from `agentmatic/storage`. */
  TraceContext,
  /** @deprecated Internal. Only its type is exported. */
  terminalStatuses,
  /** @deprecated Internal. Only its type is exported. */
  withEndTime,
} from "./run/run-record.ts";
export {
  /** @deprecated Import it from `agentmatic/storage`. */
  decodeValue,
  /** @deprecated Import it from `agentmatic/storage`. */
  encodeValue,
} from "./storage/checkpoint/codec/state-codec.ts";
export {
  /** @deprecated Import it from `agentmatic/storage`. For long-term memory, use `LongTermStore`. */
  MemoryStore,
} from "./storage/checkpoint/memory/shared-memory-store-state.ts";
export type {
  /** @deprecated Import it from `agentmatic/storage`. */
  Checkpoint,
  /** @deprecated Import it from `agentmatic/storage`. */
  CheckpointQuery,
  /** @deprecated Import it from `agentmatic/storage`. */
  Claim,
  /** @deprecated Import it from `agentmatic/storage`. */
  ClaimRequest,
  /** @deprecated Import it from `agentmatic/storage`. */
  Commit,
  /** @deprecated Import it from `agentmatic/storage`. */
  CommitsQuery,
  /** @deprecated Internal. Only its type is exported. */
  checkpointQueryMax,
  /** @deprecated Import it from `agentmatic/storage`. */
  EncodedValues,
  /** @deprecated Import it from `agentmatic/storage`. */
  ExpireRequest,
  /** @deprecated Import it from `agentmatic/storage`. */
  Fence,
  /** @deprecated Import it from `agentmatic/storage`. */
  HistoryStore,
  /** @deprecated Import it from `agentmatic/storage`. */
  NamespaceQuery,
  /** @deprecated Import it from `agentmatic/storage`. */
  NewCheckpoint,
  /** @deprecated Import it from `agentmatic/storage`. */
  Opener,
  /** @deprecated Import it from `agentmatic/storage`. */
  PruneRequest,
  /** @deprecated Internal. Only its type is exported. */
  piecesMax,
  /** @deprecated Import it from `agentmatic/storage`. */
  Releases,
  /** @deprecated Import it from `agentmatic/storage`. */
  RenewRequest,
  /** @deprecated Import it from `agentmatic/storage`. */
  RenewResult,
  /** @deprecated Import it from `agentmatic/storage`. */
  RunFinish,
  /** @deprecated Import it from `agentmatic/storage`. */
  StoredCheckpoint,
  /** @deprecated Import it from `agentmatic/storage`. */
  StoredCommit,
  /** @deprecated Import it from `agentmatic/storage`. */
  StoreIdentity,
  /** @deprecated Import it from `agentmatic/storage`. */
  TaskWriteKind,
  /** @deprecated Import it from `agentmatic/storage`. */
  TaskWrites,
  /** @deprecated Import it from `agentmatic/storage`. */
  TaskWritesRequest,
  /** @deprecated Import it from `agentmatic/storage`. */
  ThreadHead,
  /** @deprecated Import it from `agentmatic/storage`. */
  ThreadsQuery,
  /** @deprecated Internal. Only its type is exported. */
  threadQueryMax,
  /** @deprecated Import it from `agentmatic/storage`. */
  WriteResult,
} from "./storage/checkpoint/saver.ts";
