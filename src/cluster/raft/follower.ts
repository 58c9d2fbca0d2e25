/** A follower's handlers for append, heartbeat and snapshot messages. */
import type { RaftLog } from "./log/raft-log.ts";
import type { RaftState } from "./raft-state.ts";
import type { Message, Snapshot } from "./types.ts";

type Append = Message & { readonly type: "append" };
type AppendResult = Pick<Message & { readonly type: "append-response" }, "index" | "reject">;

export function handleAppend(state: RaftState, message: Append): void {
  state.send(message.from, { type: "append-response", ...accept(state.log, message) });
}

function accept(log: RaftLog, { prevIndex, prevTerm, entries, commit }: Append): AppendResult {
  // The message is stale. Committed entries already match and must not be overwritten.
  if (prevIndex < log.commit) return { index: log.commit };
  const index = log.maybeAppend(prevIndex, prevTerm, entries, commit);
  if (index !== undefined) return { index };
  const hintIndex = log.findConflictByTerm(prevIndex, prevTerm);
  return { index: prevIndex, reject: { hintIndex, hintTerm: log.term(hintIndex) ?? 0 } };
}

export function handleHeartbeat(
  state: RaftState,
  { from, commit, context }: Message & { readonly type: "heartbeat" },
): void {
  state.log.commitTo(commit);
  state.send(from, { type: "heartbeat-response", ...(context !== undefined && { context }) });
}

/** Installs a snapshot that the leader sent in place of compacted entries (paper §7). */
export function handleSnapshot(state: RaftState, from: number, snapshot: Snapshot): void {
  const { log } = state;
  if (snapshot.index > log.commit) {
    if (log.matches(snapshot.index, snapshot.term)) {
      // The log already contains the snapshot's last entry, so keep the log and only advance the commit index.
      log.commitTo(snapshot.index);
    } else {
      log.restore(snapshot);
    }
  }
  state.send(from, { type: "append-response", index: log.commit });
}
