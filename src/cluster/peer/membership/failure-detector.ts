/** Detects dead peers from their last contact and boot count, and keeps their latest load reports. */
import type { Ports } from "../../../ports.ts";
import { tallyVotes } from "../../raft/quorum.ts";
import type { ConfState, MemberId } from "../../raft/types.ts";
import type { PeerLoad } from "../admin-api-types.ts";
import { disconnectTimeoutMs, silenceTimeoutMs } from "../failure-detection-timeouts.ts";
import type { OwnershipState } from "../state/ownership-state.ts";

interface LastContact {
  boot: number;
  atMs: number;
  /** The value of `#checks` at the last contact. */
  atCheck: number;
  /** When the member's inbound connection was lost, or undefined while it is connected. */
  disconnectedAtMs: number | undefined;
}

export class FailureDetector {
  readonly #ports: Ports;
  readonly #contacts: Map<MemberId, LastContact> = new Map();
  readonly #loads: Map<MemberId, { readonly load: PeerLoad; readonly atMs: number }> = new Map();
  /** When monitoring started. Silence before this time does not count. */
  #sinceMs = 0;
  #lastCheckMs = 0;
  #checks = 0;
  /** The value of `#checks` when monitoring started. */
  #sinceCheck = 0;

  constructor(ports: Ports) {
    this.#ports = ports;
  }

  onConnect(id: MemberId, boot: number): void {
    this.#contacts.set(id, { boot, atMs: this.#nowMs, atCheck: this.#checks, disconnectedAtMs: undefined });
  }

  onMessage(id: MemberId, loads: ReadonlyMap<MemberId, PeerLoad>): void {
    const atMs = this.#nowMs;
    const contact = this.#contacts.get(id);
    if (contact) Object.assign(contact, { atMs, atCheck: this.#checks });
    for (const [member, load] of loads) this.#loads.set(member, { load, atMs });
  }

  onDisconnect(id: MemberId): void {
    const contact = this.#contacts.get(id);
    if (contact) contact.disconnectedAtMs = this.#nowMs;
  }

  /** Returns recent load reports, excluding those of disconnected members. */
  loads(): ReadonlyMap<MemberId, PeerLoad> {
    const isConnected = (id: MemberId) => this.#contacts.get(id)?.disconnectedAtMs === undefined;
    const recent = [...this.#loads].filter(
      ([id, { atMs }]) => isConnected(id) && this.#nowMs - atMs < silenceTimeoutMs,
    );
    return new Map(recent.map(([id, { load }]) => [id, load]));
  }

  #hasTimedOut(id: MemberId): boolean {
    const contact = this.#contacts.get(id);
    const nowMs = this.#nowMs;
    if (nowMs - Math.max(contact?.atMs ?? 0, this.#sinceMs) > silenceTimeoutMs) return true;
    return (
      contact?.disconnectedAtMs !== undefined &&
      nowMs - Math.max(contact.disconnectedAtMs, this.#sinceMs) > disconnectTimeoutMs
    );
  }

  /**
   * Returns true if no majority has responded during the last `checks` calls of `findDeadCoordinators`. Counting checks
   * instead of time keeps an overloaded leader from stepping down too early.
   */
  hasLostQuorum(conf: ConfState, self: MemberId, checks: number): boolean {
    const isActive = (id: MemberId) => {
      return id === self || this.#checks - Math.max(this.#contacts.get(id)?.atCheck ?? 0, this.#sinceCheck) <= checks;
    };
    return tallyVotes(conf, isActive) !== "won";
  }

  /** Restarts all timeouts. Called when this member becomes the leader or resumes from a pause. */
  restart(): void {
    this.#sinceMs = this.#nowMs;
    this.#lastCheckMs = this.#nowMs;
    this.#sinceCheck = this.#checks;
  }

  /**
   * Returns the coordinators whose peer has timed out or restarted. Call it regularly: a long gap between calls is
   * treated as a pause of this process and resets the timeouts.
   */
  findDeadCoordinators(
    { members }: OwnershipState,
    self: { readonly id: MemberId; readonly boot: number },
  ): readonly string[] {
    if (this.#nowMs - this.#lastCheckMs > disconnectTimeoutMs) this.restart();
    this.#lastCheckMs = this.#nowMs;
    this.#checks++;
    const isDead = (id: MemberId, boot: number) => {
      if (id === self.id) return boot !== self.boot;
      const contact = this.#contacts.get(id);
      return (contact !== undefined && contact.boot > boot) || this.#hasTimedOut(id);
    };
    return [...members.values()].flatMap(({ id, owner }) =>
      owner && isDead(id, owner.boot) ? owner.coordinatorId : [],
    );
  }

  get #nowMs(): number {
    return this.#ports.clock.monotonicMs();
  }
}
