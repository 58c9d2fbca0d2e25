/** Tracks live peers in etcd. Each peer holds a key that expires with its lease, and watches the keys of the others. */
import { LRUCache } from "lru-cache";
import { AgentmaticError } from "../../src/errors.ts";
import { type Ports, sleep } from "../../src/ports.ts";
import type { PeerProcess } from "../../src/run/peer-ownership-interface.ts";
import type { Guard } from "../../src/server/rpc/etcd-client.ts";
import type { FailoverClient } from "./failover-client.ts";
import type { KeyLayout } from "./key-layout.ts";
import { processFromText, processToText } from "./value-codec.ts";

/** The lease survives two failed renewals in a row. */
const renewalsPerLease = 3;
/** The delay before a failed watch is restarted. */
const watchRetryMs = 200;
/** How many departed processes are remembered, so that each is reported only once. */
const maxDeparted = 1_000;
/** A peer's key changes only when that peer starts, so this many conflicts indicate a misconfiguration. */
const maxJoinAttempts = 20;

export interface LeaseMembershipOptions {
  readonly servers: FailoverClient;
  readonly keys: KeyLayout;
  readonly peer: string;
  readonly process: PeerProcess;
  readonly leaseMs: number;
  /** The timeout of one etcd request, including retries. */
  readonly timeoutMs: number;
  readonly ports: Ports;
  readonly listener: MembershipListener;
}

export interface MembershipListener {
  /**
   * Called when a process has departed. That includes this process if its lease expired during a pause; it then rejoins
   * automatically.
   */
  onDeparture(process: PeerProcess): void;
  /** Called when departures may have been missed. */
  onMissedEvents(): void;
  /** Called with the reason why this process is not a member, or with undefined once it is one again. */
  onProblem(text: string | undefined): void;
}

export class LeaseMembership {
  /** A transaction condition that holds only while this process is a member. */
  readonly guard: Guard;
  readonly #options: LeaseMembershipOptions;
  readonly #closing: AbortController = new AbortController();
  /** Members by peer name, as of `#revision`. Revision 0 forces a full reload. */
  #members: ReadonlyMap<string, PeerProcess> = new Map();
  #revision = 0;
  #lease = 0n;
  readonly #departed: LRUCache<string, true> = new LRUCache({ max: maxDeparted });
  #isMember = true;
  #rejoining: Promise<void> | undefined;

  constructor(options: LeaseMembershipOptions) {
    const { keys, peer, process } = options;
    this.#options = options;
    this.guard = { key: keys.peer(peer), value: processToText(process) };
  }

  /** Joins the cluster and returns the previous process of this peer, if it replaced one. Throws `Unavailable`. */
  async enter(): Promise<PeerProcess | undefined> {
    const predecessor = await this.#join(true);
    const { members, revision } = await this.#readMembers();
    this.#setMembers(members, revision);
    void this.#keepLeaseAlive();
    void this.#watchPeers();
    return predecessor;
  }

  /** Reports a departed process to the listener, at most once. */
  reportDeparture(process: PeerProcess): void {
    if (this.#departed.has(process.coordinatorId)) return;
    this.#departed.set(process.coordinatorId, true);
    this.#options.listener.onDeparture(process);
  }

  /** Rejoins if the lease has expired. Throws the same errors as `rejoin`. */
  async ensureJoined(): Promise<void> {
    if (!this.#isMember) await this.rejoin();
  }

  /** Joins again after the guard failed. Throws `FailedPrecondition` if a newer process has taken this peer's name. */
  rejoin(): Promise<void> {
    this.#rejoining ??= this.#rejoin().finally(() => {
      this.#rejoining = undefined;
    });
    return this.#rejoining;
  }

  close(): void {
    this.#closing.abort(new AgentmaticError("Unavailable", "This peer has left the cluster."));
  }

  /** Revokes the lease, so that the other peers need not wait for it to expire. */
  async leave(): Promise<void> {
    const { servers, timeoutMs } = this.#options;
    this.close();
    await this.#rejoining?.catch(() => undefined);
    await servers.request(timeoutMs, (client, signal) => client.revoke(this.#lease, signal));
  }

  async #rejoin(): Promise<void> {
    const { listener, ports, peer, process } = this.#options;
    this.#closing.signal.throwIfAborted();
    const text = "The etcd lease of this peer expired; rejoining the cluster";
    ports.logger.log("warn", text, { peer });
    listener.onProblem(text);
    const wasMember = this.#isMember;
    this.#isMember = false;
    // Yield until `#rejoining` is set: the listener may ask to rejoin, and must share this call.
    await undefined;
    if (wasMember) listener.onDeparture(process);
    try {
      await this.#join(false);
    } catch (thrown) {
      listener.onProblem(AgentmaticError.from(thrown).message);
      throw thrown;
    }
    listener.onProblem(undefined);
    listener.onMissedEvents();
  }

  /** Acquires a lease and writes this peer's key. Returns the process that it replaced. */
  async #join(replaces: boolean): Promise<PeerProcess | undefined> {
    const { servers, leaseMs, timeoutMs, peer } = this.#options;
    const ttlSeconds = Math.ceil(leaseMs / 1000);
    for (let tries = 0; tries < maxJoinAttempts; tries++) {
      const { lease } = await servers.request(timeoutMs, (client, signal) => client.grant(ttlSeconds, signal));
      try {
        const predecessor = await this.#write(lease, replaces);
        this.#lease = lease;
        this.#isMember = true;
        return predecessor;
      } catch (thrown) {
        // `NotFound` means that the lease expired before the write, so retry with a new lease.
        if (!AgentmaticError.is(thrown, "NotFound")) throw thrown;
      }
    }
    throw new AgentmaticError(
      "Unavailable",
      `Peer "${peer}" cannot join: its ${leaseMs} ms lease keeps expiring before etcd responds. Increase leaseMs or check the health of etcd.`,
    );
  }

  async #write(lease: bigint, replaces: boolean): Promise<PeerProcess | undefined> {
    const { servers, timeoutMs, peer } = this.#options;
    const { key, value } = this.guard;
    let predecessor: PeerProcess | undefined;
    for (let tries = 0, revision = 0; tries < maxJoinAttempts; tries++) {
      const change = { key, revision, value, lease };
      const { changes } = await servers.request(timeoutMs, (client, signal) =>
        client.transact([change], undefined, signal),
      );
      const found = changes?.[0]?.applied === false ? changes[0].found : undefined;
      // The key may already hold this value if an earlier attempt succeeded and its response was lost.
      if (changes?.[0]?.applied || (found?.value === value && found.lease === lease)) return predecessor;
      if (found && found.value !== value) {
        if (!replaces)
          throw new AgentmaticError(
            "FailedPrecondition",
            `A later process has replaced this one as peer "${peer}". Give each peer a unique name.`,
          );
        predecessor = processFromText(key, found.value);
      }
      revision = found?.revision ?? 0;
    }
    throw new AgentmaticError(
      "Unavailable",
      `Peer "${peer}" cannot join: other processes keep registering under the same name. Give each peer a unique name.`,
    );
  }

  async #keepLeaseAlive(): Promise<void> {
    const { servers, leaseMs, ports, peer } = this.#options;
    const { signal } = this.#closing;
    while (!signal.aborted) {
      const lease = this.#lease;
      try {
        await sleep(ports.timers, leaseMs / renewalsPerLease, signal);
        const isHeld = await servers.request(leaseMs, (client, requestSignal) =>
          client.keepAlive(lease, requestSignal),
        );
        if (!isHeld && lease === this.#lease) await this.rejoin();
      } catch (thrown) {
        if (!signal.aborted)
          ports.logger.log("warn", "Failed to renew the etcd lease; will retry", { peer, ...errorFields(thrown) });
      }
    }
  }

  /** Watches the peer keys until closed, reconnecting after every failure. */
  async #watchPeers(): Promise<void> {
    const { servers, keys, ports, peer, listener } = this.#options;
    const { signal } = this.#closing;
    while (!signal.aborted) {
      try {
        const now = await this.#readMembers();
        // Restoring etcd from a backup lowers its revision. A watch from the old revision would miss events, so reload.
        if (this.#revision === 0 || now.revision < this.#revision) {
          this.#setMembers(now.members, now.revision);
          listener.onMissedEvents();
        }
        for await (const events of servers.watch(keys.peers, this.#revision + 1)) {
          if (signal.aborted) return;
          if (events === "forgotten") {
            this.#revision = 0;
            break;
          }
          // Apply events one at a time: a process that joined and left within one batch may have orphaned runs too.
          for (const { key, value, revision } of events) {
            const members = new Map(this.#members);
            if (value === undefined) members.delete(keys.peerOf(key));
            else members.set(keys.peerOf(key), processFromText(key, value));
            this.#setMembers(members, revision);
          }
        }
      } catch (thrown) {
        if (!signal.aborted)
          ports.logger.log("debug", "The etcd watch on peer keys failed; reconnecting", {
            peer,
            ...errorFields(thrown),
          });
      }
      await sleep(ports.timers, watchRetryMs, signal).catch(() => undefined);
    }
  }

  async #readMembers(): Promise<{ readonly members: ReadonlyMap<string, PeerProcess>; readonly revision: number }> {
    const { servers, keys, timeoutMs } = this.#options;
    const { revision, ranges } = await servers.request(timeoutMs, (client, signal) =>
      client.read([keys.peers], signal),
    );
    const entries = ranges[0] ?? [];
    const members = entries.map(({ key, value }) => [keys.peerOf(key), processFromText(key, value)] as const);
    return { members: new Map(members), revision };
  }

  #setMembers(members: ReadonlyMap<string, PeerProcess>, revision: number): void {
    const { process } = this.#options;
    const before = this.#members;
    this.#members = members;
    this.#revision = revision;
    const idsOf = (of: ReadonlyMap<string, PeerProcess>) =>
      new Set([...of.values()].map((member) => member.coordinatorId));
    const [old, now] = [idsOf(before), idsOf(members)];
    for (const id of now) if (!old.has(id)) this.#departed.delete(id);
    for (const member of before.values()) {
      if (!now.has(member.coordinatorId) && member.coordinatorId !== process.coordinatorId)
        this.reportDeparture(member);
    }
  }
}

function errorFields(thrown: unknown): { code: string; error: string } {
  const { code, message } = AgentmaticError.from(thrown);
  return { code, error: message };
}
