/**
 * Records in the store which cluster owns its runs. This stops a peer with an incomplete `--peers` list from
 * bootstrapping a second cluster on the same store.
 */
import { AgentmaticError } from "../../../errors.ts";
import { type Ports, sleep } from "../../../ports.ts";
import { writeDocument } from "../../../run/store/collections.ts";
import { type DocumentStore, damagedDocument, readDocument } from "../../../run/store/document-store-interface.ts";

export interface BindStoreOptions {
  readonly documents: Pick<DocumentStore, "getDocument" | "putDocument">;
  /** Takes over the store even if another cluster owns it. */
  readonly newCluster: boolean;
  readonly ports: Ports;
  readonly signal: AbortSignal;
  /** Called with the reason why the claim is still pending. */
  onProblem(problem: string): void;
}

const key = "peers/cluster";
const format = 1;
/** The delay between attempts while the store is unreachable. */
const retryMs = 1000;

/**
 * Claims the store for `cluster`, the list of initial peer addresses. Throws `FailedPrecondition` if another cluster
 * owns it.
 */
export async function bindStoreToCluster(cluster: string, options: BindStoreOptions): Promise<void> {
  const { documents, newCluster, ports, signal, onProblem } = options;
  const version = ports.ids.next();
  const value = new TextEncoder().encode(JSON.stringify({ format, cluster }));
  for (;;) {
    try {
      const before = await documents.getDocument(key);
      const owner = before && parseOwner(before.value);
      if (owner === cluster) return;
      if (owner !== undefined && !newCluster) throw alreadyClaimedError(owner);
      await writeDocument(documents, { key, version, expected: before?.version ?? null, value });
      return;
    } catch (thrown) {
      // Another peer wrote first. Read again to see whether it belongs to this cluster.
      if (AgentmaticError.is(thrown, "Conflict")) continue;
      if (!AgentmaticError.is(thrown, "Unavailable", "DeadlineExceeded", "ResourceExhausted")) throw thrown;
      onProblem(`cannot register the cluster in the store (${thrown.code}); retrying`);
      await sleep(ports.timers, retryMs, signal);
    }
  }
}

function parseOwner(value: Uint8Array): string {
  const written = readDocument({ key, value });
  if (written.format === format) {
    if (typeof written.cluster !== "string") throw damagedDocument(key);
    return written.cluster;
  }
  const text = `The store's cluster record has format ${written.format}, but this version reads format ${format}. Upgrade agentmatic on this peer.`;
  throw new AgentmaticError("FailedPrecondition", text);
}

function alreadyClaimedError(owner: string): AgentmaticError {
  const join = "To join them, run `agentmatic peers add` with this peer's address and list all peers in --peers";
  const text = `The store belongs to the peers ${owner}. ${join}. If that cluster no longer exists, pass --new-cluster.`;
  return new AgentmaticError("FailedPrecondition", text);
}
