import { AgentmaticError } from "../../../errors.ts";
import { storeFormat } from "../../../storage/checkpoint/store-format.ts";

/**
 * Throws `FailedPrecondition` unless the process at the other end of a connection works on the same store format. Dispatches, events
 * and Raft entries refer to stored data, so they mean the same only within one format.
 *
 * @param theirs The format in its handshake, which is 0 if it sends none.
 */
export function checkSameFormat(role: "worker" | "coordinator" | "peer", theirs: number): void {
  if (theirs === storeFormat) return;
  const release = theirs < storeFormat ? "an earlier" : "a later";
  const text = `The ${role} runs ${release} release of agentmatic, which has another store format. Run the same release in every process.`;
  throw new AgentmaticError("FailedPrecondition", text, { details: { reason: "format-mismatch", format: theirs } });
}
