/** Holds the state shared by all operations, and creates and verifies the store's identity. */

import { AgentmaticError } from "../../src/errors.ts";
import type { Ports } from "../../src/ports.ts";
import { checkId, checkZone } from "../../src/run/ids.ts";
import { DueTimeListeners } from "../../src/storage/checkpoint/due-time-listeners.ts";
import type { StoreIdentity } from "../../src/storage/checkpoint/saver.ts";
import { checkFormat, storeFormat } from "../../src/storage/checkpoint/store-format.ts";
import { checkStoredRegion } from "../../src/storage/checkpoint/store-identity-region.ts";
import { KeyedMutex } from "../../src/util/concurrency/keyed-mutex.ts";
import { createLruCache, type LruCache } from "../../src/util/create-lru-cache.ts";
import { OldRecordReporter } from "../host/old-record-reporter.ts";
import { ScriptBatcher } from "./connection/script-batcher.ts";
import type { ScriptCallOptions, ScriptClient } from "./connection/script-client.ts";
import type { Reply } from "./connection/transport-interface.ts";
import type { Durability } from "./durability-levels.ts";
import { makeKeys, type RedisKeys } from "./keys.ts";
import { addHints, correctHints } from "./lua/due-hints.ts";
import { commitFinalSteps, commitSteps } from "./lua/fast-path-commits.ts";
import { moveEntries, releaseTokens, relistPaused, reserve } from "./lua/indexes.ts";
import { createIdentity, readIdentity, setMissingRegion, writeFormat } from "./lua/store-identity.ts";
import { FastPathCommitter } from "./operations/fast-path-committer.ts";

/** The format of releases 0.1 to 0.8, whose keys are the same. */
const releasedFormat = 3;

/** Health probes fail fast, while startup waits longer for an unreachable server. */
const probeRetries = 1;
const startupRetries = 8;
const maxCachedRuns = 10_000;

export interface StoreContextOptions {
  readonly client: ScriptClient;
  readonly prefix: string;
  /** The expected zone, or undefined to accept the stored one. The same applies to `region`. */
  readonly zone: string | undefined;
  readonly region: string | undefined;
  readonly durability: Durability;
  readonly unfenced: boolean;
  readonly ports: Ports;
}

export class StoreContext {
  readonly client: ScriptClient;
  readonly keys: RedisKeys;
  readonly unfenced: boolean;
  readonly ports: Ports;
  /** The thread ID of each run. It cannot change while the run exists, so most lookups skip the index. */
  readonly runThreads: LruCache<string> = createLruCache(maxCachedRuns);
  readonly evictions: KeyedMutex = new KeyedMutex();
  /** The index has a single hash tag, so one script can serve many runs. */
  readonly reservations: ScriptBatcher = new ScriptBatcher((args, _, weight) =>
    this.onIndex(reserve, args, { weight }),
  );
  readonly tokenReleases: ScriptBatcher = new ScriptBatcher((args, _, weight) =>
    this.onIndex(releaseTokens, args, { maxRetries: 1, weight }),
  );
  readonly entryMoves: ScriptBatcher = new ScriptBatcher((args, _, weight) =>
    this.onIndex(moveEntries, args, { weight }),
  );
  readonly relistings: ScriptBatcher = new ScriptBatcher((args, _, weight) =>
    this.onIndex(relistPaused, args, { weight }),
  );
  readonly newHints: ScriptBatcher = new ScriptBatcher((args, _, weight) => this.onIndex(addHints, args, { weight }));
  readonly hintCorrections: ScriptBatcher = new ScriptBatcher((args, _, weight) =>
    this.onIndex(correctHints, args, { maxRetries: 1, weight }),
  );
  readonly dueTimes: DueTimeListeners = new DueTimeListeners();
  readonly stepCommitter: FastPathCommitter;
  readonly finalStepCommitter: FastPathCommitter;
  readonly oldRecords: OldRecordReporter;
  readonly #options: StoreContextOptions;
  #oldestFormat: number = storeFormat;
  #cachedIdentity: Promise<StoreIdentity> | undefined;
  /** The ID of the first store that was verified. A store with a different ID is never accessed. */
  #id: string | undefined;

  constructor(options: StoreContextOptions) {
    this.#options = options;
    this.client = options.client;
    this.stepCommitter = new FastPathCommitter(options.client, commitSteps);
    this.finalStepCommitter = new FastPathCommitter(options.client, commitFinalSteps);
    this.unfenced = options.unfenced;
    this.ports = options.ports;
    this.oldRecords = new OldRecordReporter(options.ports.logger);
    this.keys = makeKeys(options.prefix);
  }

  async setup(): Promise<void> {
    const { client, durability, zone = "", region = "", ports } = this.#options;
    // Read first, so that setup fails if a known store was wiped or the user lacks permissions.
    const [stored] = await this.#read(startupRetries);
    if (stored) checkFormat(this.#name, Number(stored));
    const { checkDurability } = await import("./durability-check.ts");
    await checkDurability(client, this.keys.meta[0]!, durability, ports.logger);
    await client.run(createIdentity, this.keys.meta, [String(storeFormat), ports.ids.next(), zone, region]);
    await this.identity(startupRetries);
  }

  /** Implements `FormatAccess.open`. */
  async openFormat(): Promise<number | undefined> {
    const [stored] = await this.#read(startupRetries);
    if (!stored) return undefined;
    this.#oldestFormat = releasedFormat;
    await this.identity(startupRetries);
    return Number(stored);
  }

  /** Implements `FormatAccess.write`. */
  async writeFormat(format: number): Promise<void> {
    await this.client.run(writeFormat, this.keys.meta, [String(format), String(this.ports.clock.wallMs())]);
    await this.identity(startupRetries);
  }

  async setRegion(region: string): Promise<void> {
    await this.client.run(setMissingRegion, this.keys.meta, [region]);
    checkStoredRegion(`Redis prefix ${this.#options.prefix}`, (await this.identity()).region, region);
  }

  /**
   * Reads the identity without caching and with few retries, as health probes need.
   *
   * @throws `FailedPrecondition` if the store does not match the options, `Unavailable` if it was replaced, or
   * `PermissionDenied` if a user with write access lacks a command that the scripts use.
   */
  async identity(maxRetries: number = probeRetries): Promise<StoreIdentity> {
    const { client, zone, region } = this.#options;
    const [stored, id, storedZone, storedRegion, migratedAtMs] = await this.#read(maxRetries);
    if (!stored) throw this.#mismatch("is not set up: call setup() once", { reason: "not-set-up" });
    const found = { id: id ?? "", zone: storedZone ?? "", region: storedRegion ?? "", format: storeFormat };
    checkFormat(this.#name, Number(stored), this.#oldestFormat);
    if (zone !== undefined && zone !== found.zone) {
      throw this.#mismatch(`belongs to zone "${found.zone}", not zone "${zone}". Check the URL and the zone option.`, {
        field: "zone",
        given: zone,
        stored: found.zone,
      });
    }
    checkStoredRegion(`Redis prefix ${this.#options.prefix}`, found.region, region);
    this.oldRecords.migratedAtMs = migratedAtMs ? Number(migratedAtMs) : undefined;
    this.#id = found.id;
    const verify = (storedId: Reply) => this.#verifyId(storedId);
    client.transport.setIdentityCheck?.({ key: this.keys.meta[0]!, field: "id", value: found.id, verify });
    return found;
  }

  /** Returns the cached identity. Every operation awaits this, so no data is accessed before the store is verified. */
  ready(): Promise<StoreIdentity> {
    this.#cachedIdentity ??= this.identity(startupRetries).catch((error: unknown) => {
      this.#cachedIdentity = undefined;
      throw error;
    });
    return this.#cachedIdentity;
  }

  /** Throws `InvalidArgument` or `ResidencyViolation` for ids that this store cannot hold. */
  async checkIds(ids: Readonly<Record<string, string>>): Promise<void> {
    for (const [field, id] of Object.entries(ids)) checkId(field, id);
    const { zone } = await this.ready();
    for (const [field, id] of Object.entries(ids)) checkZone(zone, `${field} ${id}`, id);
  }

  onThread(script: string, threadId: string, args: readonly string[], options?: ScriptCallOptions): Promise<Reply> {
    return this.client.run(script, this.keys.thread(threadId), args, options);
  }

  onIndex(script: string, args: readonly string[], options?: ScriptCallOptions): Promise<Reply> {
    return this.client.run(script, this.keys.index, args, options);
  }

  get #name(): string {
    return `The Redis store "${this.#options.prefix}"`;
  }

  async #read(maxRetries: number): Promise<readonly (string | null)[]> {
    const reply = await this.client.run(readIdentity, this.keys.meta, [], { maxRetries });
    if (typeof reply === "string") {
      const text = `the user may not call ${reply}, so scripts could fail halfway. Grant these commands with ACL SETUSER.`;
      throw new AgentmaticError("PermissionDenied", `the Redis store "${this.#options.prefix}": ${text}`, {
        details: { commands: reply },
      });
    }
    const found = reply as readonly (string | null)[];
    this.#verifyId(found[1]);
    return found;
  }

  #verifyId(id: Reply | undefined): void {
    if (this.#id === undefined || (id ?? "") === this.#id) return;
    // Open connections and REST have no handshake, so every call rechecks the identity until the original store is
    // back.
    this.#cachedIdentity = undefined;
    const problem = "was wiped or replaced after this process connected. If that was intended, restart the process.";
    throw new AgentmaticError("Unavailable", `the Redis store "${this.#options.prefix}" ${problem}`, {
      details: { reason: "store-replaced" },
    });
  }

  #mismatch(problem: string, details: AgentmaticError["details"]): AgentmaticError {
    return new AgentmaticError("FailedPrecondition", `the Redis store "${this.#options.prefix}" ${problem}`, {
      details,
    });
  }
}
