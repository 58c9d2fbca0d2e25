/** `agentmatic/raft`: Raft as a pure state machine, for use with your own storage and transport. */

export { MemoryLog } from "./log/memory-log.ts";
export { RaftNode } from "./raft-node.ts";
export type { RaftMachine } from "./raft-node-interface.ts";
export type {
  ConfChange,
  ConfChangeStep,
  ConfState,
  Entry,
  HardState,
  LogStorage,
  MemberId,
  Message,
  Progress,
  Proposal,
  RaftOptions,
  ReadState,
  Ready,
  Refusal,
  Role,
  Snapshot,
  SoftState,
  Status,
} from "./types.ts";
