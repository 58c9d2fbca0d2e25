/** Tracks cluster members, with one object per member that holds its heartbeat counter. */

import { AgentmaticError } from "../../../src/errors.ts";
import { sleep } from "../../../src/ports.ts";
import { type Member, maxMembers } from "../../../src/run/store/run-store-interface.ts";
import { type BackoffPolicy, backoffDelayMs } from "../../../src/util/backoff.ts";
import { KeyedMutex } from "../../../src/util/concurrency/keyed-mutex.ts";
import { type ListedObject, maxListKeys } from "../connection/bucket-client.ts";
import type { StoreContext } from "../store-context.ts";
import { maxConcurrentReads } from "./scan-prefix.ts";

interface StoredMember extends Member {
  /** A random value that keeps ETags from repeating. */
  readonly stamp: string;
}

interface MemberObject {
  readonly member: StoredMember;
  readonly etag: string;
}

const maxAttempts = 40;
const conflictBackoff: BackoffPolicy = { initialMs: 10, maxMs: 100, jitter: [0.5, 1.5] };
/** A few pages suffice, because only members that join concurrently can exceed the member limit. */
const maxListPages = 4;
const encoder = new TextEncoder();
const decoder = new TextDecoder();

export class MemberHeartbeats {
  readonly #store: StoreContext;
  /** Serializes each member's heartbeats within this process. */
  readonly #beatMutex: KeyedMutex = new KeyedMutex();
  #trimming: Promise<void> | undefined;
  #trimAgain: Promise<void> | undefined;

  constructor(store: StoreContext) {
    this.#store = store;
  }

  beat(memberId: string): Promise<number> {
    return this.#beatMutex.run(memberId, () => this.#beat(memberId));
  }

  async list(): Promise<readonly Member[]> {
    const listed = await this.#list();
    const found: Member[] = [];
    for (let from = 0; from < listed.length; from += maxConcurrentReads) {
      const part = listed.slice(from, from + maxConcurrentReads).map(({ key }) => this.#read(key));
      for (const read of await Promise.all(part)) if (read) found.push({ id: read.member.id, beat: read.member.beat });
    }
    return found;
  }

  remove(memberId: string): Promise<void> {
    return this.#store.client.delete([this.#store.keys.member(memberId)]);
  }

  async #beat(memberId: string): Promise<number> {
    const { client, keys, ports } = this.#store;
    const key = keys.member(memberId);
    const stamps = new Set<string>();
    for (let tries = 1; tries <= maxAttempts; tries++) {
      // Always read first: the member may have been deleted, and MinIO accepts any `If-Match` on a missing object.
      const found = await this.#read(key);
      if (found && stamps.has(found.member.stamp)) return found.member.beat;
      const stamp = ports.ids.next();
      stamps.add(stamp);
      const member: StoredMember = { id: memberId, beat: (found?.member.beat ?? 0) + 1, stamp };
      const condition = found ? { match: found.etag } : "absent";
      const etag = await client.putIfWithRetries(key, encoder.encode(JSON.stringify(member)), condition);
      if (etag !== undefined) {
        if (!found) await this.#trim();
        return member.beat;
      }
      if (tries > 1) await sleep(ports.timers, backoffDelayMs(conflictBackoff, tries - 2, ports.random));
    }
    throw new AgentmaticError(
      "Unavailable",
      `Could not record a heartbeat: member ${memberId} changed concurrently ${maxAttempts} times. Check that member IDs are unique.`,
    );
  }

  async #read(key: string): Promise<MemberObject | undefined> {
    const fetched = await this.#store.client.get(key);
    if (fetched === undefined || fetched === "same") return undefined;
    return { member: JSON.parse(decoder.decode(fetched.body)) as StoredMember, etag: fetched.etag };
  }

  /** Enforces the member limit. Callers that arrive during a pass share one follow-up pass. */
  #trim(): Promise<void> {
    if (!this.#trimming) {
      this.#trimming = this.#deleteStalest().finally(() => {
        this.#trimming = undefined;
      });
      return this.#trimming;
    }
    this.#trimAgain ??= this.#trimming
      .catch(() => {})
      .then(() => {
        this.#trimAgain = undefined;
        return this.#trim();
      });
    return this.#trimAgain;
  }

  async #deleteStalest(): Promise<void> {
    const listed = await this.#list();
    if (listed.length <= maxMembers) return;
    const stalest = [...listed].sort((a, b) => b.modifiedMs - a.modifiedMs).slice(maxMembers);
    await this.#store.client.delete(stalest.map(({ key }) => key));
  }

  async #list(): Promise<ListedObject[]> {
    const { client, keys } = this.#store;
    const listed: ListedObject[] = [];
    for (let page = 0; page < maxListPages; page++) {
      const part = await client.list(keys.members, maxListKeys, listed.at(-1)?.key);
      listed.push(...part);
      if (part.length < maxListKeys) break;
    }
    return listed;
  }
}
