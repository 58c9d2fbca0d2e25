/**
 * Caches large run inputs, because a run's record is read many times and statements omit a large input from it.
 * The cache key is the stored spec, which changes with the stored input, and distinguishes the run from a later one with the same ID.
 */
import { Buffer } from "node:buffer";
import { systemPorts } from "../../../src/ports.ts";
import { trackContent } from "../../../src/util/content-caches.ts";
import { maxInlineInputBytes } from "../sql/result-size.ts";
import { bytes, json } from "../sql/rows.ts";
import type { LargeReads } from "./large-reads.ts";

interface Entry {
  readonly threadId: string;
  readonly input: Promise<Uint8Array | undefined>;
  bytes: number;
  cancelExpiry?: () => void;
}

const maxBytes = 64 * 1024 * 1024;
const idleMs = 60_000;

export class LargeInputs {
  readonly #reads: LargeReads;
  readonly #statement: string;
  /** By stored spec, least recently used first. */
  readonly #entries: Map<string, Entry> = new Map();
  #bytes = 0;

  /** `schema` is the quoted name. */
  constructor(reads: LargeReads, schema: string) {
    this.#reads = reads;
    this.#statement = `SELECT input FROM ${schema}.specs WHERE run_id = $1 AND spec = decode($2::text, 'hex')`;
  }

  /** Returns a copy of the input, or undefined if its run has been deleted or changed since the spec was read. */
  async read(spec: unknown): Promise<Uint8Array | undefined> {
    const key = Buffer.from(spec as Uint8Array).toString("hex");
    const { runId, threadId } = json(spec) as { runId: string; threadId: string };
    const load = async () => {
      const [row] = await this.#reads.read(this.#statement, [runId, key], {
        rowBytes: "length(input)",
        runId: "$1::text",
      });
      return row && bytes(row[0]);
    };
    return (await this.#use(key, this.#entries.get(key) ?? { threadId, input: load(), bytes: 0 }))?.slice();
  }

  /** Caches the input of a run that this process has just stored, so that it need not be read back. */
  remember(spec: Uint8Array, threadId: string, input: Uint8Array): void {
    if (input.length <= maxInlineInputBytes) return;
    const key = Buffer.from(spec).toString("hex");
    this.#delete(key);
    void this.#use(key, { threadId, input: Promise.resolve(new Uint8Array(input)), bytes: 0 });
  }

  /** Forgets the inputs of a thread, or all of them, as after an erasure. */
  clear(threadId?: string): void {
    for (const [key, entry] of this.#entries) if ((threadId ?? entry.threadId) === entry.threadId) this.#delete(key);
  }

  async #use(key: string, entry: Entry): Promise<Uint8Array | undefined> {
    if (!this.#entries.delete(key)) trackContent(this);
    this.#entries.set(key, entry);
    entry.cancelExpiry?.();
    entry.cancelExpiry = systemPorts.timers.after(idleMs, () => this.#delete(key), { keepAlive: false });
    let input: Uint8Array | undefined;
    try {
      input = await entry.input;
      return input;
    } finally {
      if (this.#entries.get(key) === entry) this.#settle(key, entry, input);
    }
  }

  #settle(key: string, entry: Entry, input: Uint8Array | undefined): void {
    const { length = 0 } = input ?? {};
    this.#bytes += length - entry.bytes;
    entry.bytes = length;
    if (!input) this.#delete(key);
    for (const oldest of this.#entries.keys()) if (this.#bytes > maxBytes && oldest !== key) this.#delete(oldest);
  }

  #delete(key: string): void {
    const entry = this.#entries.get(key);
    entry?.cancelExpiry?.();
    this.#bytes -= entry?.bytes ?? 0;
    this.#entries.delete(key);
  }
}
