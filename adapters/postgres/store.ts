/** The store as a whole: its statements, its identity, how it is made. */

import type { StoreIdentity } from "../../src/checkpoint/saver.ts";
import { AgentmaticError } from "../../src/errors.ts";
import type { Ids, Ports } from "../../src/ports.ts";
import { checkId, checkZone } from "../../src/run/ids.ts";
import type { Client, Parameter, RunOptions } from "./client.ts";
import { failure } from "./failure.ts";
import { format, setupStatement } from "./migrations.ts";
import type { Row, Rows } from "./rows.ts";
import { type Statements, statements } from "./statements.ts";

/** Tries after the first, where the server does not answer: for a probe, and where a start may be waiting for it. */
const probeTries = 1;
const startTries = 8;
/** A new format may take a while over years of state, and so may waiting for whoever came first. */
const setupLimitMs = 10 * 60 * 1000;

export interface StoreOptions {
  readonly client: Client;
  readonly schema: string;
  /** What the caller says the store is; undefined: whatever it says itself. */
  readonly zone: string | undefined;
  readonly region: string | undefined;
  readonly unfenced: boolean;
  readonly ids: Ids;
}

/** What the parts of the saver see of the client. */
export interface Connection {
  run(statement: string, parameters: readonly Parameter[], options?: RunOptions): Promise<Rows>;
  readonly clock: Ports["clock"];
  pause(ms: number): Promise<void>;
  close(): Promise<void>;
}

export class Store {
  readonly client: Connection;
  readonly statements: Statements;
  readonly #options: StoreOptions;
  #known: Promise<StoreIdentity> | undefined;
  #found: StoreIdentity | undefined;
  /** Of the store that was first seen to fit: no other is ever read or written. */
  #id: string | undefined;

  constructor(options: StoreOptions) {
    this.#options = options;
    const { client } = options;
    const explain = (error: AgentmaticError) => this.#explain(error);
    this.client = {
      run: (statement, parameters, given) => client.run(statement, parameters, given, explain),
      clock: client.clock,
      pause: (ms) => client.pause(ms),
      close: () => client.close(),
    };
    client.vouch = (ask) => this.#vouch(ask);
    this.statements = statements(options.schema, options.unfenced);
  }

  async setup(): Promise<void> {
    const found = await this.#read(startTries);
    if (!found || found.format < format) {
      const { client, schema, zone = "", region = "", ids } = this.#options;
      const limitMs = setupLimitMs;
      await client.run(setupStatement(schema, { storeId: ids.next(), zone, region, limitMs }), [], { limitMs });
    }
    await this.identity(startTries);
  }

  /** Read anew at every call, and told soon where the server is away: this is what probes ask. Throws `FailedPrecondition` where the store is not the one that the caller says it is. */
  async identity(lostTries: number = probeTries): Promise<StoreIdentity> {
    const found = await this.#read(lostTries);
    const { schema, zone, region } = this.#options;
    if (!found) throw mismatch(schema, "is not set up: call setup() once");
    if (found.format > format) throw mismatch(schema, `has format ${found.format}, this version knows ${format}`);
    if (found.format < format) {
      const problem = `has the older format ${found.format}, this version knows ${format}: call setup() once`;
      throw mismatch(schema, problem);
    }
    if (zone !== undefined && zone !== found.zone) {
      throw mismatch(schema, `keeps zone "${found.zone}", not zone "${zone}"`);
    }
    if (region !== undefined && region !== found.region) {
      throw mismatch(schema, `lies in region "${found.region}", not in region "${region}"`);
    }
    this.#id = found.id;
    return found;
  }

  /** The identity, read once in the life of this object: nothing is read or written before it was seen to fit. */
  ready(): Promise<StoreIdentity> {
    this.#known ??= this.#identify();
    return this.#known;
  }

  /** `ready` has been resolved. */
  get isReady(): boolean {
    return this.#found !== undefined;
  }

  async #identify(): Promise<StoreIdentity> {
    try {
      this.#found = await this.identity(startTries);
      return this.#found;
    } catch (error) {
      this.#known = undefined;
      throw error;
    }
  }

  /** As `ready`. Throws `InvalidArgument` or `ResidencyViolation` for ids that this store cannot hold. */
  async checkIds(ids: Readonly<Record<string, string>>): Promise<StoreIdentity> {
    for (const field in ids) checkId(field, ids[field]);
    const identity = this.#found ?? (await this.ready());
    for (const field in ids) checkZone(identity.zone, `${field} ${ids[field]}`, ids[field]!);
    return identity;
  }

  /** A table or column that is not there any more: the store was taken to another format while this process ran. */
  async #explain(error: AgentmaticError): Promise<void> {
    if (isForeign(error)) await this.identity(startTries);
  }

  /** An address may come to lead elsewhere: a name is given to another server, a host of the URL is set up anew. */
  async #vouch(ask: (statement: string) => Promise<Rows>): Promise<void> {
    if (this.#id !== undefined) this.#identityOf(await ask(this.statements.identity).catch(noneIfMissing));
  }

  async #read(lostTries: number): Promise<StoreIdentity | undefined> {
    const { client } = this.#options;
    const rows = await client.run(this.statements.identity, [], { urgent: true, lostTries }).catch(noneIfMissing);
    try {
      return this.#identityOf(rows);
    } catch (error) {
      // Behind a pooler the server changes without a new connection.
      client.abandon();
      throw error;
    }
  }

  #identityOf([row]: readonly Row[]): StoreIdentity | undefined {
    const { schema } = this.#options;
    const [stored, id, zone, region, durability, bytes, nulls] = row ?? [];
    if (this.#id !== undefined && id !== this.#id) {
      const text = `the Postgres schema "${schema}" is not the store that this process began with: where that is meant, start it again`;
      throw new AgentmaticError("Unavailable", text);
    }
    // Under "off" the server answers before the disk has it: acknowledged commits would be lost with the server.
    if (durability === "off") throw mismatch(schema, "is on a server with synchronous_commit = off");
    // The driver reads bytes as hexadecimal digits only, and batches have nulls in their arrays.
    const odd = bytes === "escape" ? "bytea_output = escape" : nulls === "off" ? "array_nulls = off" : undefined;
    if (odd) throw mismatch(schema, `is reached by sessions with ${odd}: give the role the default, by ALTER ROLE`);
    return row && { id: String(id), zone: String(zone), region: String(region), format: Number(stored) };
  }
}

function noneIfMissing(thrown: unknown): readonly Row[] {
  if (isMissing(failure(thrown))) return [];
  throw thrown;
}

function isForeign(error: unknown): boolean {
  return isMissing(error) || (AgentmaticError.is(error) && error.details.sqlstate === "42703");
}

function isMissing(error: unknown): boolean {
  return AgentmaticError.is(error) && ["42P01", "3F000"].includes(String(error.details.sqlstate));
}

function mismatch(schema: string, problem: string): AgentmaticError {
  return new AgentmaticError("FailedPrecondition", `the Postgres schema "${schema}" ${problem}`);
}
