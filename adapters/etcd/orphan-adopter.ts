/**
 * Adopts the runs of dead peers. All peers partition those runs with the same hash, and claim each by compare-and-swap.
 */

import { hashKey } from "../../src/cluster/placement/hash-ring.ts";
import { AgentmaticError } from "../../src/errors.ts";
import type { Ports } from "../../src/ports.ts";
import type { PeerProcess } from "../../src/run/peer-ownership-interface.ts";
import type { EtcdEntry } from "../../src/server/rpc/etcd-client.ts";
import { type BackoffPolicy, exponentialDelayMs } from "../../src/util/backoff.ts";
import type { FailoverClient } from "./failover-client.ts";
import type { KeyLayout } from "./key-layout.ts";
import type { OwnershipWriter } from "./ownership-writer.ts";
import { processFromText, runFromEntry } from "./value-codec.ts";

const pageSize = 1_000;
/** The backoff before scanning again, after a failure or while another peer has yet to adopt its share. */
const scanBackoff: BackoffPolicy = { initialMs: 250, maxMs: 10_000 };

export interface OrphanAdopterOptions {
  readonly servers: FailoverClient;
  readonly keys: KeyLayout;
  readonly writer: OwnershipWriter;
  readonly process: PeerProcess;
  readonly timeoutMs: number;
  readonly ports: Ports;
  /** Called for a dead process before any of its runs is adopted. It may be called more than once. */
  readonly onDeparture: (process: PeerProcess) => void;
  readonly onAdopted: (runIds: readonly string[]) => void;
}

export class OrphanAdopter {
  readonly #options: OrphanAdopterOptions;
  readonly #closing: AbortController = new AbortController();
  /** Keys of runs whose adoption may have succeeded although no response confirmed it. */
  readonly #unconfirmed: Set<string> = new Set();
  #isScanRequested = false;
  #isBusy = false;
  #retries = 0;
  #wake: () => void = () => {};

  constructor(options: OrphanAdopterOptions) {
    this.#options = options;
  }

  /** Scans repeatedly for runs whose coordinator is dead, until none remain. */
  start(): void {
    this.#isScanRequested = true;
    this.#retries = 0;
    this.#wake();
    if (!this.#isBusy) void this.#scanLoop();
  }

  close(): void {
    this.#closing.abort();
    this.#wake();
  }

  async #scanLoop(): Promise<void> {
    const { ports } = this.#options;
    const { signal } = this.#closing;
    this.#isBusy = true;
    while (this.#isScanRequested && !signal.aborted) {
      this.#isScanRequested = false;
      try {
        if (await this.#scan()) continue;
      } catch (thrown) {
        if (signal.aborted) break;
        const { code, message } = AgentmaticError.from(thrown);
        ports.logger.log("warn", "Failed to adopt the runs of dead peers; will retry", { code, error: message });
      }
      this.#isScanRequested = true;
      await this.#pause();
    }
    this.#isBusy = false;
  }

  /** Waits for the next scan. A call to `start` ends the wait early. */
  async #pause(): Promise<void> {
    const { ports } = this.#options;
    const delayMs = exponentialDelayMs(scanBackoff, this.#retries++);
    await new Promise<void>((resolve) => {
      const cancel = ports.timers.after(delayMs, resolve);
      this.#wake = () => {
        cancel();
        resolve();
      };
    });
  }

  /** Scans all runs once. Returns true if every run now has a live coordinator. */
  async #scan(): Promise<boolean> {
    const { servers, keys, timeoutMs, process, onDeparture } = this.#options;
    let isDone = true;
    for (let from = keys.runs.from; ; ) {
      const page = { ...keys.runs, from, limit: pageSize };
      // Read runs and peers atomically, so that the runs of a peer that just joined do not look orphaned.
      const { ranges } = await servers.request(timeoutMs, (client, signal) => client.read([page, keys.peers], signal));
      const [runs = [], peers = []] = ranges;
      const liveIds = peers.map(({ key, value }) => processFromText(key, value).coordinatorId).sort();
      const toAdopt = runs.filter((entry) => {
        const { by } = runFromEntry(entry);
        if (by.coordinatorId === process.coordinatorId) return this.#unconfirmed.has(entry.key);
        if (liveIds.includes(by.coordinatorId)) return false;
        const isOwn = liveIds[hashKey(entry.key) % liveIds.length] === process.coordinatorId;
        if (isOwn) onDeparture(by);
        else isDone = false;
        return isOwn;
      });
      await this.#adoptAll(toAdopt);
      if (runs.length < pageSize) break;
      from = `${runs.at(-1)!.key}\0`;
    }
    // Every orphan has a new owner, so any transaction still in flight will fail its comparison.
    if (isDone) this.#unconfirmed.clear();
    return isDone;
  }

  async #adoptAll(entries: readonly EtcdEntry[]): Promise<void> {
    const { keys, onAdopted } = this.#options;
    const outcomes = await Promise.allSettled(entries.map((entry) => this.#adopt(entry)));
    const adopted = entries.filter((_, index) => {
      const outcome = outcomes[index];
      return outcome?.status === "fulfilled" && outcome.value;
    });
    if (adopted.length > 0 && !this.#closing.signal.aborted) onAdopted(adopted.map(({ key }) => keys.runOf(key)));
    for (const outcome of outcomes) if (outcome.status === "rejected") throw outcome.reason;
  }

  /** Returns true if this process now owns the run. */
  async #adopt(entry: EtcdEntry): Promise<boolean> {
    const { keys, writer, process } = this.#options;
    const deadOwnerId = runFromEntry(entry).by.coordinatorId;
    this.#unconfirmed.add(entry.key);
    const run = await writer.update(keys.runOf(entry.key), (found) =>
      found?.by.coordinatorId === deadOwnerId ? { ...found, by: process } : found,
    );
    this.#unconfirmed.delete(entry.key);
    return run?.by.coordinatorId === process.coordinatorId;
  }
}
