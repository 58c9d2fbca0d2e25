/**
 * Bootstraps a peer on its first start. A peer votes only after enough others have recorded its disk ID, so that it
 * cannot lose its disk and then vote twice in one term.
 */
import { AgentmaticError, invalid } from "../../../errors.ts";
import { type Ports, sleep } from "../../../ports.ts";
import { type HardState, type MemberId, none, type Snapshot } from "../../raft/types.ts";
import type { Introduction, IntroductionReply, PeerDialer } from "../peer-protocol-types.ts";
import { OwnershipState } from "../state/ownership-state.ts";
import { encodeState } from "../state/snapshot-codec.ts";

/** The initial members. IDs follow the sorted addresses, so every peer derives the same ones. */
export interface InitialCluster {
  readonly cluster: string;
  readonly members: ReadonlyMap<MemberId, string>;
}

const maxPeers = 9;
const requestTimeoutMs = 2000;
const roundMs = 250;
/** Consecutive rejections by a majority before giving up. A newly added peer may not be known to all members yet. */
const maxRejections = 8;

/** Builds the initial cluster from the peer list. Throws `InvalidArgument` if the list is unusable. */
export function parseInitialCluster(peers: readonly string[]): InitialCluster {
  const addresses = [...new Set(peers)].sort();
  if (addresses.length !== peers.length) throw invalid("peers", "lists the same address twice");
  if (addresses.length === 0) throw invalid("peers", "must list at least this peer's address");
  if (addresses.length === 2) {
    throw invalid("peers", "two peers lose quorum if either one fails; use one, three or five");
  }
  if (addresses.length > maxPeers) {
    throw invalid(
      "peers",
      `must list at most ${maxPeers} peers, got ${addresses.length}; every write waits for a majority`,
    );
  }
  return { cluster: addresses.join(","), members: new Map(addresses.map((address, at) => [at + 1, address])) };
}

/** Builds the snapshot that every initial member starts from. */
export function createInitialSnapshot({ members }: InitialCluster): Snapshot {
  const state = new OwnershipState();
  for (const [id, address] of members) state.addMember(id, address);
  const conf = { voters: [...members.keys()], outgoing: [], learners: [], learnersNext: [], autoLeave: false };
  return { index: 1, term: 1, conf, data: encodeState(state) };
}

export const initialHardState: HardState = { term: 1, vote: none, commit: 1 };

export interface BootstrapOptions {
  readonly initialCluster: InitialCluster;
  readonly introduction: Introduction;
  readonly dial: PeerDialer;
  readonly ports: Ports;
  readonly signal: AbortSignal;
  /** Called with the reason why bootstrapping is still waiting. */
  onProblem(problem: string): void;
}

/**
 * Resolves with this peer's identity once a majority of the other peers has recorded its disk ID, so that any later
 * majority detects a replaced disk. Throws `FailedPrecondition` if they reject it, or the abort reason of the signal.
 */
export async function bootstrapIdentity(options: BootstrapOptions): Promise<Pick<IntroductionReply, "cluster" | "id">> {
  const { initialCluster, introduction, ports, signal, onProblem } = options;
  const ownEntry = [...initialCluster.members].find(([, address]) => address === introduction.address)!;
  if (initialCluster.members.size === 1) return { cluster: initialCluster.cluster, id: ownEntry[0] };
  const peers = new Map<string, ReturnType<PeerDialer>>();
  let rejectedRounds = 0;
  try {
    for (;;) {
      const results = await introduceToAll(options, peers);
      const accepted = results.filter((result) => "members" in result);
      const newest = accepted.toSorted((a, b) => b.id - a.id)[0];
      const others = (newest?.members ?? initialCluster.members).size - 1;
      const needed = Math.floor(others / 2) + 1;
      const confirmed = accepted.filter(({ id, cluster }) => id === newest?.id && cluster === newest.cluster).length;
      if (newest && confirmed >= needed) return newest;
      const rejections = results.filter((result) =>
        AgentmaticError.is(result, "FailedPrecondition", "ResidencyViolation"),
      );
      rejectedRounds = rejections.length >= needed ? rejectedRounds + 1 : 0;
      if (rejections[0] && rejectedRounds >= maxRejections) throw rejections[0];
      onProblem(
        rejections[0]?.message ??
          `on its first start this peer must contact ${needed} other peers, and has reached ${confirmed}`,
      );
      await sleep(ports.timers, roundMs, signal);
    }
  } finally {
    for (const peer of peers.values()) peer.disconnect();
  }
}

type IntroductionResult = IntroductionReply | AgentmaticError;

/** Introduces this peer to the configured peers and to any further members that they report. */
async function introduceToAll(
  { initialCluster, introduction, dial, ports, signal }: BootstrapOptions,
  peers: Map<string, ReturnType<PeerDialer>>,
): Promise<readonly IntroductionResult[]> {
  const introduce = async (address: string): Promise<IntroductionResult> => {
    const timeout = new AbortController();
    const cancel = ports.timers.after(requestTimeoutMs, () => timeout.abort());
    const peer = peers.get(address) ?? dial(address);
    peers.set(address, peer);
    try {
      return await peer.meet(introduction, AbortSignal.any([signal, timeout.signal]));
    } catch (thrown) {
      signal.throwIfAborted();
      return AgentmaticError.from(thrown);
    } finally {
      cancel();
    }
  };
  const listed = new Set([...initialCluster.members.values(), ...peers.keys()]);
  listed.delete(introduction.address);
  const results = await Promise.all([...listed].map(introduce));
  const discovered = new Set(results.flatMap((result) => ("members" in result ? [...result.members.values()] : [])));
  const uncontacted = [...discovered].filter((address) => !listed.has(address) && address !== introduction.address);
  return [...results, ...(await Promise.all(uncontacted.map(introduce)))];
}
