/**
 * All that a store has of one tenant or one caller, removed: runs, threads with their whole history, and the documents beside
 * them. What a crash leaves is found by the next call: each thread goes in one step, and what outlives it is noted before.
 */
import { checkTenant, isOfTenant } from "../access/tenant.ts";
import { callersOf } from "../checkpoint/callers.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { AgentmaticError, invalid } from "../errors.ts";
import { type Ports, systemPorts } from "../ports.ts";
import { documentQueryMax, type StoredDocument } from "../run/documents.ts";
import { stateThreadOf, threadOf } from "../run/langgraph.ts";
import { changeRecord } from "../run/ledger.ts";
import type { RunRecord, RunStatus } from "../run/record.ts";
import { eachRun, type RunQuery } from "../run/store.ts";
import { end } from "../run/transitions.ts";
import { isSealed } from "./cipher.ts";

/** A tenant, by its ids and as a caller; or one caller alone, as its runs name it. */
export type Whose = { readonly tenant: string } | { readonly caller: string };

export interface EraseOptions {
  /** Only looks at what there is. */
  readonly dryRun?: boolean;
  /** Ends runs that are not over, whose workers are fenced out by it; without it they are refused with `ThreadBusy`. */
  readonly cancel?: boolean;
  readonly ports?: Pick<Ports, "ids">;
}

export interface Erased {
  readonly threads: number;
  readonly runs: number;
  /** Schedules, webhooks, residency rules and records. */
  readonly documents: number;
  /** Runs, threads and documents of others in which the name still stands, for people to look at; a hundred at most. */
  readonly mentions: readonly string[];
}

/** Runs come with their inputs. */
const pageRuns = 100;
const pageThreads = 1_000;
const mentionsMax = 100;
/** Looks for runs that are admitted to a thread while it is erased. */
const triesMax = 10;
const live: readonly RunStatus[] = ["queued", "running"];
/** By run, and by thread. */
const ofRuns = ["webhook/", "evidence/"] as const;
const ofThreads = ["residency/"] as const;
const schedules = "schedule/";
/** Threads whose erasure was begun, and whose documents may be there without them. */
const begun = "erasure/";
const encoder = new TextEncoder();
const decoder = new TextDecoder();

/**
 * Throws `ThreadBusy` for a run that is not over, and `InvalidArgument`; `DataLoss` or `FailedPrecondition` for a run that cannot
 * be decrypted, which may be anybody's. To be called again after any error.
 */
export async function erase(saver: Saver, whose: Whose, options: EraseOptions = {}): Promise<Erased> {
  return await new Erasure(saver, whose, options).run();
}

class Erasure {
  readonly #saver: Saver;
  readonly #options: EraseOptions;
  readonly #name: string;
  readonly #tenant: string | undefined;
  /** Names alone: of one tenant or caller. */
  readonly #threads: Set<string> = new Set();
  readonly #runs: Set<string> = new Set();
  #documents = 0;

  constructor(saver: Saver, whose: Whose, options: EraseOptions) {
    const [field, name] = "tenant" in whose ? ["tenant", whose.tenant] : ["caller", whose.caller];
    if (typeof name !== "string" || name === "") throw invalid(field!, "must be a name");
    this.#saver = saver;
    this.#options = options;
    this.#name = name;
    this.#tenant = "tenant" in whose ? name : undefined;
    if (this.#tenant !== undefined) checkTenant("tenant", this.#tenant);
  }

  async run(): Promise<Erased> {
    const { dryRun, cancel } = this.#options;
    await this.#refuseSealed();
    if (!dryRun && !cancel) await this.#refuseLive();
    // Before the runs: nothing must begin anew meanwhile.
    for await (const one of this.#all(schedules)) if (this.#isSchedule(one)) await this.#remove(one);
    for await (const { key, value } of this.#all(begun)) {
      if (decoder.decode(value) === this.#note) await this.#thread(key.slice(begun.length));
    }
    // A run that cannot be read keeps no other from being erased: the look at the end tells of it.
    for await (const { spec } of this.#allRuns({ strict: dryRun === true })) {
      if (this.#owns(spec)) await this.#thread(spec.threadId);
    }
    for await (const threadId of this.#allThreads()) if (this.#isOwnThread(threadId)) await this.#thread(threadId);
    for (const prefix of [...ofRuns, ...ofThreads]) {
      for await (const one of this.#all(prefix)) if (this.#isLeft(prefix, one)) await this.#remove(one);
    }
    if (!dryRun) await this.#saver.scrub?.();
    const mentions = dryRun ? [] : await this.#mentions();
    return { threads: this.#threads.size, runs: this.#runs.size, documents: this.#documents, mentions };
  }

  async #thread(threadId: string): Promise<void> {
    if (this.#threads.has(threadId)) return;
    this.#threads.add(threadId);
    const { dryRun, cancel, ports = systemPorts } = this.#options;
    const saver = this.#saver;
    const note = { key: begun + threadId, version: ports.ids.next(), value: encoder.encode(this.#note) };
    if (!dryRun) {
      const before = await saver.getDocument(note.key);
      await saver.putDocument({ ...note, expected: before?.version ?? null });
    }
    for (let tries = 1; ; tries++) {
      if (cancel && !dryRun) await this.#end(threadId);
      for await (const { spec } of this.#allRuns({ threadId })) {
        this.#runs.add(spec.runId);
        for (const prefix of ofRuns) await this.#removeNamed(prefix + spec.runId);
      }
      if (dryRun) break;
      try {
        await saver.deleteThread(threadId);
        break;
      } catch (thrown) {
        if (!AgentmaticError.is(thrown, "ThreadBusy")) throw thrown;
        if (cancel && tries < triesMax) continue;
        await saver.deleteDocument(note.key, note.version);
        throw thrown;
      }
    }
    // What a graph of LangGraph's has left of the thread's runs; the note stays until that is gone as well.
    const beside = stateThreadOf(threadId);
    if (beside && (await saver.head(beside))) await this.#thread(beside);
    // Not before the thread: it must never be there without its rule.
    for (const prefix of ofThreads) await this.#removeNamed(prefix + threadId);
    if (!dryRun) await saver.deleteDocument(note.key, note.version);
  }

  /** The store fences their workers out in the same step. */
  async #end(threadId: string): Promise<void> {
    const error = { code: "Cancelled", message: "the run's data was erased" } as const;
    for await (const { spec } of this.#allRuns({ threadId, statuses: live })) {
      await changeRecord(this.#saver, spec.runId, (now) => end(now, "cancelled", { checkpointId: null, error }));
    }
  }

  /** Without the keys no run names its caller. A store is encrypted as a whole: one run says it. */
  async #refuseSealed(): Promise<void> {
    const [first] = await this.#saver.listRuns({ limit: 1, strict: false });
    if (!first || !isSealed(first.spec.input)) return;
    throw new AgentmaticError("FailedPrecondition", "the store is encrypted: without its keys nobody's runs are found");
  }

  async #refuseLive(): Promise<void> {
    for await (const { spec, state } of this.#allRuns({ statuses: live, strict: false })) {
      if (!this.#owns(spec)) continue;
      const text = `run ${spec.runId} is ${state.status}: wait for its end, or have such runs cancelled`;
      throw new AgentmaticError("ThreadBusy", text);
    }
  }

  async #removeNamed(key: string): Promise<void> {
    const found = await this.#saver.getDocument(key);
    if (found) await this.#remove(found);
  }

  async #remove({ key, version }: StoredDocument): Promise<void> {
    this.#documents++;
    if (this.#options.dryRun) return;
    try {
      await this.#saver.deleteDocument(key, version);
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "Conflict")) throw thrown;
      const now = await this.#saver.getDocument(key);
      if (now) await this.#saver.deleteDocument(key, now.version);
    }
  }

  /** Whose erasure it was that a thread was noted for. */
  get #note(): string {
    return `${this.#tenant === undefined ? "caller" : "tenant"} ${this.#name}`;
  }

  #isOwn(id: string): boolean {
    return this.#tenant !== undefined && isOfTenant(this.#tenant, id);
  }

  #isOwnThread(threadId: string): boolean {
    return this.#isOwn(threadOf(threadId) ?? threadId);
  }

  #owns(spec: RunRecord["spec"]): boolean {
    return callersOf(spec).includes(this.#name) || this.#isOwn(spec.runId) || this.#isOwnThread(spec.threadId);
  }

  #isSchedule({ key, value }: StoredDocument): boolean {
    if (this.#isOwn(key.slice(schedules.length))) return true;
    const stored = JSON.parse(decoder.decode(value)) as { value?: { run?: { context?: { caller?: string } } } };
    return stored.value?.run?.context?.caller === this.#name;
  }

  /** Without its run or thread, or written once more by somebody who had not heard of its end. */
  #isLeft(prefix: string, { key }: StoredDocument): boolean {
    const id = key.slice(prefix.length);
    if (this.#options.dryRun && (this.#runs.has(id) || this.#threads.has(id))) return false;
    return this.#isOwnThread(id) || this.#runs.has(id) || this.#threads.has(id);
  }

  /** The look at the end, through all that the store lists: what is others' may speak of this one. */
  async #mentions(): Promise<readonly string[]> {
    const mentions: string[] = [];
    const look = (what: string, ...texts: readonly string[]) => {
      if (mentions.length < mentionsMax && texts.some((text) => text.includes(this.#name))) mentions.push(what);
    };
    for await (const { spec, state } of this.#allRuns({ strict: true })) {
      const { input, settings = new Uint8Array(), ...others } = spec;
      look(`run ${spec.runId}`, JSON.stringify([others, state]), decoder.decode(input), decoder.decode(settings));
    }
    for await (const threadId of this.#allThreads()) look(`thread ${threadId}`, threadId);
    for (const prefix of [schedules, ...ofRuns, ...ofThreads]) {
      for await (const { key, value } of this.#all(prefix)) look(key, key, decoder.decode(value));
    }
    return mentions;
  }

  #allRuns(query: Omit<RunQuery, "limit">): AsyncGenerator<RunRecord, void> {
    return eachRun(this.#saver, { ...query, limit: pageRuns });
  }

  async *#allThreads(): AsyncGenerator<string, void> {
    for (let after: string | undefined, full = true; full; ) {
      const page = await this.#saver.threads({ limit: pageThreads, ...(after === undefined ? {} : { after }) });
      yield* page;
      after = page.at(-1);
      full = page.length === pageThreads;
    }
  }

  async *#all(prefix: string): AsyncGenerator<StoredDocument, void> {
    for (let after: string | undefined, full = true; full; ) {
      const query = { prefix, limit: documentQueryMax, ...(after === undefined ? {} : { after }) };
      const page = await this.#saver.listDocuments(query);
      yield* page;
      after = page.at(-1)?.key;
      full = page.length === documentQueryMax;
    }
  }
}
