/**
 * The runs of a store are one cluster's: its founders write down in it who they are. So a peer that was meant to join them,
 * and was given too short a list, does not begin a cluster of its own beside theirs.
 */
import { AgentmaticError } from "../errors.ts";
import { type Ports, sleep } from "../ports.ts";
import { type DocumentStore, damagedDocument, readDocument } from "../run/documents.ts";

export interface ClaimOptions {
  readonly documents: Pick<DocumentStore, "getDocument" | "putDocument">;
  /** Takes the store from whoever had it. */
  readonly anew: boolean;
  readonly ports: Ports;
  readonly signal: AbortSignal;
  /** Why it is still waiting. */
  onProblem(problem: string): void;
}

const key = "peers/cluster";
const format = 1;
/** A store that is out of reach is waited for. */
const retryMs = 1000;

/** `cluster`: the founders' addresses. Throws `FailedPrecondition` where the store is another one's. */
export async function claimStore(cluster: string, options: ClaimOptions): Promise<void> {
  const { documents, anew, ports, signal, onProblem } = options;
  const version = ports.ids.next();
  const value = new TextEncoder().encode(JSON.stringify({ format, cluster }));
  for (;;) {
    try {
      const before = await documents.getDocument(key);
      const owner = before && ownerIn(before.value);
      if (owner === cluster) return;
      if (owner !== undefined && !anew) throw claimed(owner);
      await documents.putDocument({ key, version, expected: before?.version ?? null, value });
      return;
    } catch (thrown) {
      // With a conflict another founder was faster, which is known after another look.
      if (AgentmaticError.is(thrown, "Conflict")) continue;
      if (!AgentmaticError.is(thrown, "Unavailable", "DeadlineExceeded", "ResourceExhausted")) throw thrown;
      onProblem(`the store does not take the founders' names: ${thrown.code}`);
      await sleep(ports.timers, retryMs, signal);
    }
  }
}

function ownerIn(value: Uint8Array): string {
  const written = readDocument({ key, value });
  if (written.format === format) {
    if (typeof written.cluster !== "string") throw damagedDocument(key);
    return written.cluster;
  }
  const text = `who has the store is written in format ${written.format}, this version reads ${format}`;
  throw new AgentmaticError("FailedPrecondition", text);
}

function claimed(owner: string): AgentmaticError {
  const join = "to join them, run `agentmatic peers add` with this one's address and list all of them in --peers";
  const text = `the store belongs to the peers ${owner}: ${join}; if they are gone for good, say --new-cluster`;
  return new AgentmaticError("FailedPrecondition", text);
}
