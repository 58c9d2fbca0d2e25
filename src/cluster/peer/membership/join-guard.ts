/** Admits only peers that belong to this cluster and zone and still have their original disk. */
import { AgentmaticError } from "../../../errors.ts";
import type { MemberId } from "../../raft/types.ts";
import type { Hello, Introduction, IntroductionReply } from "../peer-protocol-types.ts";
import type { OwnershipState } from "../state/ownership-state.ts";
import type { InitialCluster } from "./bootstrap.ts";
import type { MemberIdentity } from "./member-identity.ts";

export class JoinGuard {
  readonly #identity: MemberIdentity;
  readonly #initialCluster: InitialCluster;
  readonly #state: () => OwnershipState;
  /** The highest boot count seen from each member. */
  readonly #boots: Map<MemberId, number> = new Map();

  constructor(identity: MemberIdentity, initialCluster: InitialCluster, state: () => OwnershipState) {
    this.#identity = identity;
    this.#initialCluster = initialCluster;
    this.#state = state;
  }

  /** Handles the introduction of a peer with a new data directory. Throws `FailedPrecondition` if it may not join. */
  async handleIntroduction(introduction: Introduction): Promise<IntroductionReply> {
    this.#checkZone(introduction);
    const { cluster, address: localAddress } = this.#identity.hello;
    const { address } = introduction;
    const members = this.#members();
    if (!this.#identity.isActive && cluster !== introduction.cluster) {
      throw preconditionError(
        `Peers ${localAddress} and ${address} have different peer lists. Start both with the same --peers; ${localAddress} uses ${cluster}.`,
      );
    }
    const [id] = [...members].find(([, known]) => known === address) ?? [];
    if (id === undefined) {
      throw preconditionError(
        `${address} is not a member of the cluster of ${localAddress}. Run \`agentmatic peers add ${address}\` first.`,
      );
    }
    if (!(await this.#identity.verifyDisk(id, introduction))) throw lostDiskError(address);
    return { cluster, id, members };
  }

  /**
   * Verifies an incoming connection. Throws the same errors as `handleIntroduction`, and `Unavailable` while this peer
   * is bootstrapping.
   */
  async admit(hello: Hello): Promise<void> {
    this.#checkZone(hello);
    const { cluster, address: localAddress, id: ownId } = this.#identity.hello;
    const { id, address, boot } = hello;
    if (!this.#identity.isActive)
      throw new AgentmaticError(
        "Unavailable",
        `Peer ${localAddress} is still bootstrapping and has not contacted enough other peers. Retry shortly.`,
      );
    if (id === ownId)
      throw new AgentmaticError(
        "Unavailable",
        `Peer ${localAddress} connected to itself through another peer's address. Check --peers and DNS.`,
      );
    if (hello.cluster !== cluster)
      throw preconditionError(
        `${address} belongs to another cluster than ${localAddress} (${cluster}). Check its --peers and data directory.`,
      );
    this.checkMember(hello);
    if (!(await this.#identity.verifyDisk(id, hello))) throw lostDiskError(address);
    if (boot < (this.#boots.get(id) ?? 0))
      throw preconditionError(
        `A newer process of peer ${address} uses the same data directory. Stop this older process.`,
      );
    this.#boots.set(id, boot);
  }

  /** Throws `FailedPrecondition` if the member was removed, which can happen during `admit`. */
  checkMember({ id, address }: Pick<Hello, "id" | "address">): void {
    const { members, lastMemberId } = this.#state();
    // Accept IDs above the highest known one: this member may be lagging, and the caller may be its new leader.
    if (id > lastMemberId || members.has(id)) return;
    throw new AgentmaticError(
      "FailedPrecondition",
      `${address} was removed from the cluster. To rejoin, empty its data directory and run \`agentmatic peers add ${address}\`.`,
      { details: { reason: "removed" } },
    );
  }

  #members(): ReadonlyMap<MemberId, string> {
    const { members } = this.#state();
    if (members.size === 0) return this.#initialCluster.members;
    return new Map([...members.values()].map(({ id, address }) => [id, address]));
  }

  #checkZone({ zone, address }: Introduction): void {
    const { zone: localZone } = this.#identity.hello;
    if (zone === localZone) return;
    const text = `Peer ${address} is in zone "${zone}", but this cluster is in zone "${localZone}". Run a separate cluster for each zone.`;
    throw new AgentmaticError("ResidencyViolation", text);
  }
}

function lostDiskError(address: string): AgentmaticError {
  const advice = `Run \`agentmatic peers remove ${address}\` and \`agentmatic peers add ${address}\`, then restart it.`;
  return preconditionError(
    `${address} has lost its data directory, including its Raft votes, and must rejoin as a new member. ${advice}`,
  );
}

function preconditionError(text: string): AgentmaticError {
  return new AgentmaticError("FailedPrecondition", text);
}
