/** Holds the state shared by all operations, and creates and verifies the store's identity. */

import { AgentmaticError } from "../../src/errors.ts";
import type { Ids, Ports } from "../../src/ports.ts";
import { checkId, checkZone } from "../../src/run/ids.ts";
import { DueTimeListeners } from "../../src/storage/checkpoint/due-time-listeners.ts";
import type { StoreIdentity } from "../../src/storage/checkpoint/saver.ts";
import { checkFormat, storeFormat } from "../../src/storage/checkpoint/store-format.ts";
import { checkStoredRegion } from "../../src/storage/checkpoint/store-identity-region.ts";
import { OldRecordReporter } from "../host/old-record-reporter.ts";
import type { BucketClient } from "./connection/bucket-client.ts";
import { probeConditionalWrites } from "./connection/conditional-write-probe.ts";
import { corruptObjectError } from "./format/object-format.ts";
import { HeadStore } from "./head/head-store.ts";
import { HistoryReader } from "./history/history-reader.ts";
import type { S3Keys } from "./keys.ts";
import { MailPages } from "./mail/mail-pages.ts";
import { RunObjectStore } from "./run-object-store.ts";

/** The format of releases 0.1 to 0.8, whose keys are the same. */
const releasedFormat = 2;
const maxAttempts = 5;
/** Cleanup beyond this limit is skipped and left to later listings. */
const maxBackgroundTasks = 64;

const encoder = new TextEncoder();
const decoder = new TextDecoder();

interface StoredIdentity extends StoreIdentity {
  /** The endpoint compares ETags without their quotes. */
  readonly bareEtags: boolean;
  /** Absent if no earlier release has used the store. */
  readonly migratedAtMs?: number;
}

export interface StoreContextOptions {
  readonly client: BucketClient;
  readonly keys: S3Keys;
  /** Describes the bucket and prefix in error messages. */
  readonly name: string;
  /** The expected zone, or undefined to accept the stored one. The same applies to `region`. */
  readonly zone: string | undefined;
  readonly region: string | undefined;
  readonly unfenced: boolean;
  readonly ports: Ports;
}

export class StoreContext {
  readonly client: BucketClient;
  readonly keys: S3Keys;
  readonly heads: HeadStore;
  readonly runObjects: RunObjectStore;
  readonly reader: HistoryReader;
  readonly mailPages: MailPages;
  readonly dueTimes: DueTimeListeners = new DueTimeListeners();
  readonly unfenced: boolean;
  readonly ports: Ports;
  readonly oldRecords: OldRecordReporter;
  readonly #options: StoreContextOptions;
  #oldestFormat: number = storeFormat;
  readonly #backgroundTasks: Set<Promise<void>> = new Set();
  #cachedIdentity: Promise<StoreIdentity> | undefined;
  /** The ID of the store that was first verified. Only `setup()` accepts another one. */
  #storeId: string | undefined;

  constructor(options: StoreContextOptions) {
    const { client, keys, ports } = options;
    this.#options = options;
    this.client = client;
    this.keys = keys;
    this.unfenced = options.unfenced;
    this.ports = ports;
    this.oldRecords = new OldRecordReporter(ports.logger);
    this.runObjects = new RunObjectStore(client, keys, this.oldRecords);
    this.reader = new HistoryReader(client);
    this.mailPages = new MailPages(client);
    this.heads = new HeadStore({ client, keys, ports, settleRuns: (ends) => this.runObjects.saveFinalStates(ends) });
  }

  get ids(): Ids {
    return this.ports.ids;
  }

  async setup(): Promise<void> {
    const { client, keys, name, zone = "", region = "" } = this.#options;
    const existing = await this.#read();
    // The probe writes objects, so another release's store is refused first.
    if (existing) checkFormat(name, existing.format);
    const bareEtags = await probeConditionalWrites(this.client, keys.probe(this.ids.next()), name);
    const identity: StoredIdentity = { id: this.ids.next(), zone, region, format: storeFormat, bareEtags };
    for (let tries = 1; !existing; tries++) {
      const put = await client.putIf(keys.format, encoder.encode(JSON.stringify(identity)), "absent");
      if (put.kind === "written" || (await this.#read())) break;
      if (tries === maxAttempts) {
        throw put.kind === "unknown"
          ? put.error
          : new AgentmaticError(
              "Unavailable",
              `${name}: could not write the store's identity in ${maxAttempts} attempts. Retry setup().`,
            );
      }
    }
    this.#storeId = undefined;
    await this.identity();
  }

  /**
   * Reads the identity without caching, as health probes need. Throws `FailedPrecondition` if it does not match the
   * options, and `Unavailable` if the store was replaced.
   */
  async identity(): Promise<StoreIdentity> {
    const { name, zone, region } = this.#options;
    const found = await this.#read();
    this.#checkStoreId(found?.id);
    if (!found) throw mismatch(name, "is not set up: call setup() once", { reason: "not-set-up" });
    checkFormat(name, found.format, this.#oldestFormat);
    if (zone !== undefined && zone !== found.zone) {
      const text = `zone: this process is configured for "${zone}", but ${name} belongs to "${found.zone}". Check the bucket and the zone option.`;
      throw new AgentmaticError("FailedPrecondition", text, {
        details: { field: "zone", given: zone, stored: found.zone },
      });
    }
    checkStoredRegion(name, found.region, region);
    this.#storeId = found.id;
    this.client.bareEtags = found.bareEtags;
    this.oldRecords.migratedAtMs = found.migratedAtMs;
    const identity = { id: found.id, zone: found.zone, region: found.region, format: storeFormat };
    this.#cachedIdentity = Promise.resolve(identity);
    return identity;
  }

  /** Implements `FormatAccess.open`. */
  async openFormat(): Promise<number | undefined> {
    const found = await this.#read();
    if (!found) return undefined;
    this.#oldestFormat = releasedFormat;
    await this.identity();
    return found.format;
  }

  /** Implements `FormatAccess.write`. */
  async writeFormat(format: number): Promise<void> {
    const { client, keys, name } = this.#options;
    const { etag, ...identity } = (await this.#read())!;
    const body = encoder.encode(JSON.stringify({ ...identity, format, migratedAtMs: this.ports.clock.wallMs() }));
    await client.putIfWithRetries(keys.format, body, { match: etag });
    // A conflict may be with an earlier attempt of this write.
    if ((await this.#read())?.format !== format)
      throw new AgentmaticError("Unavailable", `${name}: could not write the store's format. Migrate again.`);
    await this.identity();
  }

  async setRegion(region: string): Promise<void> {
    const { client, keys, name } = this.#options;
    const found = await this.#read();
    this.#checkStoreId(found?.id);
    if (found?.region === "") {
      const { etag, ...identity } = found;
      client.bareEtags = identity.bareEtags;
      const put = await client.putIf(keys.format, encoder.encode(JSON.stringify({ ...identity, region })), {
        match: etag,
      });
      if (put.kind === "unknown") throw put.error;
    }
    checkStoredRegion(name, (await this.identity()).region, region);
  }

  /** Returns the cached identity, verifying it on first use. */
  async ready(): Promise<StoreIdentity> {
    this.#cachedIdentity ??= this.identity().catch((error: unknown) => {
      this.#cachedIdentity = undefined;
      throw error;
    });
    return this.#cachedIdentity;
  }

  /** Throws `InvalidArgument` for a malformed ID and `ResidencyViolation` for an ID from another zone. */
  async checkIds(ids: Readonly<Record<string, string>>): Promise<void> {
    for (const [field, id] of Object.entries(ids)) checkId(field, id);
    const { zone } = await this.ready();
    for (const id of Object.values(ids)) checkZone(zone, id, id);
  }

  /** Runs best-effort cleanup. Failures are ignored because later operations repeat it. */
  runInBackground(work: () => Promise<void>): void {
    if (this.#backgroundTasks.size >= maxBackgroundTasks) return;
    const done: Promise<void> = work()
      .catch(() => {})
      .finally(() => this.#backgroundTasks.delete(done));
    this.#backgroundTasks.add(done);
  }

  async close(): Promise<void> {
    await Promise.all(this.#backgroundTasks);
    await this.client.close();
  }

  /** `id` is undefined for a wiped store, which `identity()` reports as not set up. */
  #checkStoreId(id: string | undefined): void {
    if (this.#storeId === undefined || id === this.#storeId) return;
    // Every operation now rechecks the identity, and fails until the original store is back.
    this.#cachedIdentity = undefined;
    if (id === undefined) return;
    const text = `${this.#options.name} was replaced after this process connected. If that was intended, restart the process.`;
    throw new AgentmaticError("Unavailable", text, { details: { reason: "store-replaced" } });
  }

  async #read(): Promise<(StoredIdentity & { readonly etag: string }) | undefined> {
    const key = this.keys.format;
    const fetched = await this.client.get(key);
    if (fetched === undefined || fetched === "same") return undefined;
    try {
      return { ...(JSON.parse(decoder.decode(fetched.body)) as StoredIdentity), etag: fetched.etag };
    } catch (cause) {
      throw corruptObjectError(key, "invalid-identity", "is not a valid store identity", cause);
    }
  }
}

function mismatch(name: string, problem: string, details: AgentmaticError["details"]): AgentmaticError {
  return new AgentmaticError("FailedPrecondition", `${name}: ${problem}`, { details });
}
