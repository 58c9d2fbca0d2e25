/** Implements `PeersApi`: adds, removes and promotes members and transfers leadership. It works on any member. */
import { AgentmaticError } from "../../../errors.ts";
import { type Ports, sleep } from "../../../ports.ts";
import type { ConfChangeStep, MemberId, Status } from "../../raft/types.ts";
import type { PeerLoad, PeerMember, PeersApi, RemoveOptions } from "../admin-api-types.ts";
import type { RaftDriver } from "../raft-driver.ts";
import { encodeChangePayload } from "../state/membership-change-payload.ts";
import type { MemberState, OwnershipState } from "../state/ownership-state.ts";

export interface MembershipOptions {
  readonly driver: RaftDriver;
  readonly ports: Ports;
  state(): OwnershipState;
  /** Returns the load of this member and of every member that reported recently. */
  loads(): ReadonlyMap<MemberId, PeerLoad>;
}

const changeTimeoutMs = 10_000;
const transferTimeoutMs = 5000;
/** The transfer timeout during shutdown, when the transfer is only best effort. */
const resignTimeoutMs = 1000;
const pollIntervalMs = 50;
/** How long to wait for a report from a member that has just started or switched leaders. */
const contactTimeoutMs = 1500;
/** A proposed change that is not applied within this time is assumed lost and is proposed again. */
const reproposeMs = 2000;
/** A learner is promoted once it lags by at most this many entries. */
const maxLearnerLag = 100;

export class MembershipManager implements PeersApi {
  readonly #options: MembershipOptions;
  /** The changes proposed by this member, by token: true if applied, false if skipped, undefined while pending. */
  readonly #proposed: Map<string, boolean | undefined> = new Map();

  constructor(options: MembershipOptions) {
    this.#options = options;
  }

  async members(): Promise<readonly PeerMember[]> {
    const { driver, state } = this.#options;
    const { status } = driver;
    const loads = this.#options.loads();
    return [...state().members.values()].map((member) => {
      const load = loads.get(member.id);
      const progress = status.progress.find(({ id }) => id === member.id);
      return {
        id: member.id,
        address: member.address,
        role: roleOf(member.id, status),
        ...(member.owner && { process: processOf(member.owner) }),
        ...(load && { load }),
        ...(progress && { behind: Math.max(0, status.lastIndex - progress.match) }),
      };
    });
  }

  async add(address: string, signal?: AbortSignal): Promise<void> {
    // Retry, because a concurrently added peer may take the same ID.
    await this.#retryUntil(changeTimeoutMs, `Adding peer ${address}`, signal, async () => {
      const state = this.#options.state();
      if (this.#find(address))
        throw new AgentmaticError("AlreadyExists", `${address} is already a member of the cluster.`);
      return await this.#proposeChange([{ type: "add-learner", id: state.lastMemberId + 1 }], address, signal);
    });
  }

  async remove(address: string, { force = false }: RemoveOptions = {}, signal?: AbortSignal): Promise<void> {
    const { driver } = this.#options;
    const { id } = this.#requireMember(address);
    const voters = driver.status.conf.voters.filter((voter) => voter !== id);
    if (voters.length === 0)
      throw new AgentmaticError(
        "FailedPrecondition",
        `Cannot remove ${address}: it is the only voter. Add other peers first.`,
      );
    if (id === driver.status.id) {
      // A removed member would never learn that its removal was committed.
      throw new AgentmaticError(
        "Unavailable",
        `Peer ${address} cannot remove itself. Send the request to another peer.`,
      );
    }
    if (driver.status.conf.voters.includes(id)) {
      await this.#checkRemaining(address, voters, signal);
      // Removing a dead voter is allowed, because the quorum already depends on both remaining voters.
      if (voters.length === 2 && !force && this.#options.loads().has(id)) throw twoVotersError(address);
    }
    await this.#retryUntil(changeTimeoutMs, `Removing peer ${address}`, signal, async () => {
      if (!this.#find(address)) return true;
      // Transfer leadership first, because a removed leader cannot ensure that the others learn of the commit.
      if (driver.status.leader === id) await this.#handOver(voters, transferTimeoutMs, signal);
      return await this.#proposeChange([{ type: "remove", id }], address, signal);
    });
  }

  async transfer(address: string, signal?: AbortSignal): Promise<void> {
    const { driver } = this.#options;
    const { id } = this.#requireMember(address);
    if (!driver.status.conf.voters.includes(id)) {
      throw new AgentmaticError(
        "FailedPrecondition",
        `Cannot transfer leadership to ${address}: it is not a voter yet. Wait until it has caught up.`,
      );
    }
    await this.#transferTo(id, transferTimeoutMs, signal);
  }

  /**
   * Throws `FailedPrecondition` unless a majority of the remaining voters is reachable. Without one, the removal could
   * not even be undone.
   */
  async #checkRemaining(address: string, voters: readonly MemberId[], signal?: AbortSignal): Promise<void> {
    const { ports, loads, state } = this.#options;
    const deadlineMs = ports.clock.monotonicMs() + contactTimeoutMs;
    const unreachable = () => voters.filter((voter) => !loads().has(voter));
    while (unreachable().length * 2 >= voters.length) {
      if (ports.clock.monotonicMs() >= deadlineMs) {
        const names = unreachable().map((voter) => state().members.get(voter)?.address);
        const problem = `Removing ${address} would leave no majority (unreachable: ${names.join(", ")})`;
        throw new AgentmaticError("FailedPrecondition", `${problem}. Start or remove the unreachable peers first.`);
      }
      await sleep(ports.timers, pollIntervalMs, signal);
    }
  }

  /** Transfers leadership to the reachable voter with the most complete log. */
  async #handOver(voters: readonly MemberId[], limitMs: number, signal?: AbortSignal): Promise<void> {
    const { progress } = this.#options.driver.status;
    const loads = this.#options.loads();
    const matchOf = (id: MemberId) => progress.find((entry) => entry.id === id)?.match ?? 0;
    const [best] = voters.filter((id) => loads.has(id)).toSorted((a, b) => matchOf(b) - matchOf(a));
    if (best !== undefined) await this.#transferTo(best, limitMs, signal);
  }

  /** Transfers leadership before shutdown, so that the followers need not detect a failure first. */
  async resign(): Promise<void> {
    const { id, role, conf } = this.#options.driver.status;
    const others = conf.voters.filter((voter) => voter !== id);
    if (role === "leader" && others.length > 0) await this.#handOver(others, resignTimeoutMs);
  }

  /** Records whether a committed change was applied or skipped. Changes proposed by other members are ignored. */
  onChangeCommitted(token: string, isApplied: boolean): void {
    if (this.#proposed.has(token) && this.#proposed.get(token) !== true) this.#proposed.set(token, isApplied);
  }

  /**
   * Promotes learners that have caught up, unless that would result in exactly two voters. The leader calls this
   * periodically.
   */
  promoteLearners(): void {
    const { driver } = this.#options;
    const { conf, progress, commit } = driver.status;
    const ready = progress.filter(({ learner, match, recentlyActive }) => {
      // A learner that was never started counts as active at first, so also require that it has stored something.
      return learner && recentlyActive && match > 0 && match + maxLearnerLag >= commit;
    });
    if (ready.length === 0 || conf.outgoing.length > 0 || conf.voters.length + ready.length === 2) return;
    driver.proposeChange({ transition: "auto", steps: ready.map(({ id }) => ({ type: "add-voter", id })) });
  }

  async #transferTo(id: MemberId, limitMs: number, signal: AbortSignal | undefined): Promise<void> {
    const { driver } = this.#options;
    await this.#retryUntil(limitMs, "The leadership transfer", signal, async () => {
      if (driver.status.leader === id) return true;
      if (driver.status.transferee === 0) driver.transfer(id);
      return false;
    });
  }

  /** Proposes a change once. Returns false if it was rejected, lost, or made obsolete by an earlier change. */
  async #proposeChange(steps: readonly ConfChangeStep[], address: string, signal?: AbortSignal): Promise<boolean> {
    const { driver, ports } = this.#options;
    const token = ports.ids.next();
    this.#proposed.set(token, undefined);
    try {
      const context = encodeChangePayload({ token, address });
      if (driver.proposeChange({ transition: "auto", steps, context }) !== undefined) return false;
      const deadlineMs = ports.clock.monotonicMs() + reproposeMs;
      while (this.#proposed.get(token) === undefined && ports.clock.monotonicMs() < deadlineMs) {
        await sleep(ports.timers, pollIntervalMs, signal);
      }
      return this.#proposed.get(token) === true;
    } finally {
      this.#proposed.delete(token);
    }
  }

  async #retryUntil(
    limitMs: number,
    operation: string,
    signal: AbortSignal | undefined,
    act: () => Promise<boolean>,
  ): Promise<void> {
    const { ports } = this.#options;
    const deadlineMs = ports.clock.monotonicMs() + limitMs;
    while (!(await act())) {
      if (ports.clock.monotonicMs() >= deadlineMs) {
        throw new AgentmaticError(
          "Unavailable",
          `${operation} did not complete within ${limitMs} ms. It may still take effect; check \`agentmatic peers list\`.`,
        );
      }
      await sleep(ports.timers, pollIntervalMs, signal);
    }
  }

  #find(address: string): MemberState | undefined {
    return [...this.#options.state().members.values()].find((member) => member.address === address);
  }

  #requireMember(address: string): MemberState {
    const member = this.#find(address);
    if (member) return member;
    throw new AgentmaticError(
      "NotFound",
      `${address} is not a member of the cluster. Run \`agentmatic peers list\` to see the members.`,
    );
  }
}

function twoVotersError(address: string): AgentmaticError {
  const text = `Removing ${address} would leave two peers, which lose quorum if either one fails. Add another peer first, or use --force.`;
  return new AgentmaticError("FailedPrecondition", text);
}

function roleOf(id: MemberId, { conf, leader }: Status): PeerMember["role"] {
  if (id === leader) return "leader";
  if (conf.voters.includes(id)) return "voter";
  return conf.outgoing.includes(id) ? "leaving" : "learner";
}

function processOf({ coordinatorId, workerId }: NonNullable<PeerMember["process"]>): PeerMember["process"] & {} {
  return { coordinatorId, workerId };
}
