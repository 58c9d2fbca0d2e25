/** The store as a whole: its keys, its identity, how it is made. */

import type { StoreIdentity } from "../../src/checkpoint/saver.ts";
import { AgentmaticError } from "../../src/errors.ts";
import type { Ports } from "../../src/ports.ts";
import { checkId, checkZone } from "../../src/run/ids.ts";
import type { Client, RunOptions } from "./client.ts";
import { identity, make } from "./identity.ts";
import { reserve, settle } from "./indexes.ts";
import { type Keys, makeKeys } from "./keys.ts";
import { Lines } from "./lines.ts";
import { Places } from "./places.ts";
import { lastSteps, steps } from "./plain.ts";
import { checkServer, type Durability } from "./settings.ts";
import { Steps } from "./steps.ts";
import { Together } from "./together.ts";
import type { Reply } from "./transport.ts";

/**
 * Of the stores that this version makes: names of keys and what stands under them. 2 has unlisted commits and spans (tip.ts), 3 their
 * time in the tip and small values in a commit's meta. An older store stays so, as nothing would stop the older processes that are at work on it.
 */
export const format = 3;

/** Tries after the first, where the server does not answer: for a probe, and where a start may be waiting for it. */
const probeTries = 1;
const startTries = 8;

export interface StoreOptions {
  readonly client: Client;
  readonly prefix: string;
  /** What the caller says the store is; undefined: whatever it says itself. */
  readonly zone: string | undefined;
  readonly region: string | undefined;
  readonly durability: Durability;
  readonly unfenced: boolean;
  readonly ports: Ports;
}

export class Store {
  readonly client: Client;
  readonly keys: Keys;
  readonly unfenced: boolean;
  readonly ports: Ports;
  /** Which thread a run is of, as far as this process has seen. */
  readonly places: Places = new Places();
  readonly evictions: Lines = new Lines();
  /** The index lies under one hash tag, so that one script can do for many runs. */
  readonly reservations: Together = new Together((args, _, weight) => this.onIndex(reserve, args, { weight }));
  readonly settlements: Together = new Together((args, _, weight) =>
    this.onIndex(settle, args, { lostTries: 1, weight }),
  );
  readonly steps: Steps;
  readonly lastSteps: Steps;
  /** Commits are written as this format has them; else as format 1 has, which all can read. Known once it is `ready`. */
  hasSteps = false;
  readonly #options: StoreOptions;
  #known: Promise<StoreIdentity> | undefined;
  /** Of the store that was first seen to fit: no other is read or written. */
  #id: string | undefined;

  constructor(options: StoreOptions) {
    this.#options = options;
    this.client = options.client;
    this.steps = new Steps(options.client, steps);
    this.lastSteps = new Steps(options.client, lastSteps);
    this.unfenced = options.unfenced;
    this.ports = options.ports;
    this.keys = makeKeys(options.prefix);
  }

  async setup(): Promise<void> {
    const { client, durability, zone = "", region = "", ports } = this.#options;
    // A store that has been wiped is not made anew by who knew it before, nor one by a user who cannot work with it.
    await this.#read(startTries);
    await checkServer(client, this.keys.meta[0]!, durability, ports.logger);
    await client.run(make, this.keys.meta, [String(format), ports.ids.next(), zone, region]);
    await this.identity(startTries);
  }

  /**
   * Read anew at every call, and told soon where the server is away: this is what probes ask. Throws
   * `FailedPrecondition` where the store is not the one that the caller says it is, `Unavailable` where it is not
   * the one that was seen first, `PermissionDenied` where the user may write, and not call all that scripts do.
   */
  async identity(lostTries: number = probeTries): Promise<StoreIdentity> {
    const { client, zone, region } = this.#options;
    const [stored, id, storedZone, storedRegion] = await this.#read(lostTries);
    if (!stored) throw this.#mismatch("is not set up: call setup() once");
    const found = { id: id ?? "", zone: storedZone ?? "", region: storedRegion ?? "", format: Number(stored) };
    if (!(found.format <= format)) {
      throw this.#mismatch(`has format ${stored}, this version knows ${format}: a newer version made it`);
    }
    if (zone !== undefined && zone !== found.zone) {
      throw this.#mismatch(`keeps zone "${found.zone}", not zone "${zone}"`);
    }
    if (region !== undefined && region !== found.region) {
      throw this.#mismatch(`lies in region "${found.region}", not in region "${region}"`);
    }
    // Decided once: where the number is raised from 1, a tip of this process may have outlived its fence.
    if (this.#id === undefined) this.hasSteps = found.format === format && !this.unfenced;
    this.#id = found.id;
    const vouch = (told: Reply) => this.#vouch(told);
    client.transport.recognize?.({ key: this.keys.meta[0]!, field: "id", value: found.id, vouch });
    return found;
  }

  /** The identity, read once unless another store turns up: nothing is read or written before it was seen to fit. */
  ready(): Promise<StoreIdentity> {
    this.#known ??= this.identity(startTries).catch((error: unknown) => {
      this.#known = undefined;
      throw error;
    });
    return this.#known;
  }

  /** Throws `InvalidArgument` or `ResidencyViolation` for ids that this store cannot hold. */
  async checkIds(ids: Readonly<Record<string, string>>): Promise<void> {
    for (const [field, id] of Object.entries(ids)) checkId(field, id);
    const { zone } = await this.ready();
    for (const [field, id] of Object.entries(ids)) checkZone(zone, `${field} ${id}`, id);
  }

  onThread(script: string, threadId: string, args: readonly string[], options?: RunOptions): Promise<Reply> {
    return this.client.run(script, this.keys.thread(threadId), args, options);
  }

  onIndex(script: string, args: readonly string[], options?: RunOptions): Promise<Reply> {
    return this.client.run(script, this.keys.index, args, options);
  }

  async #read(lostTries: number): Promise<readonly (string | null)[]> {
    const reply = await this.client.run(identity, this.keys.meta, [], { lostTries });
    if (typeof reply === "string") {
      const text = `the user may not call ${reply}, and would leave scripts half done: allow that by ACL SETUSER`;
      throw new AgentmaticError("PermissionDenied", `the Redis store "${this.#options.prefix}": ${text}`);
    }
    const found = reply as readonly (string | null)[];
    this.#vouch(found[1]);
    return found;
  }

  #vouch(id: Reply | undefined): void {
    if (this.#id === undefined || (id ?? "") === this.#id) return;
    // Open connections and REST greet nobody: every call asks anew from now on, until the store is back.
    this.#known = undefined;
    const problem = "is not the store that this process began with: where that is meant, start it again";
    throw new AgentmaticError("Unavailable", `the Redis store "${this.#options.prefix}" ${problem}`);
  }

  #mismatch(problem: string): AgentmaticError {
    return new AgentmaticError("FailedPrecondition", `the Redis store "${this.#options.prefix}" ${problem}`);
  }
}
