/** Stores one object per run, holding its spec and eventually its final state. */

import { AgentmaticError } from "../../src/errors.ts";
import type { RunSpec } from "../../src/run/run-record.ts";
import { runSpecFromJson, runSpecToJson } from "../../src/storage/checkpoint/codec/run-spec-json.ts";
import type { OldRecordReporter } from "../host/old-record-reporter.ts";
import type { BucketClient } from "./connection/bucket-client.ts";
import { createObjectCache, type ObjectCache } from "./create-object-cache.ts";
import type { EndEntry, HeadRun } from "./format/log-entries.ts";
import { corruptObjectError, pack, unpack } from "./format/object-format.ts";
import type { S3Keys } from "./keys.ts";

/** A spec that replaces the run's once the head names it. */
interface NewSpec {
  readonly id: string;
  /** The revision of the state that the head must have for that change. */
  readonly revision: number;
  readonly spec: RunSpec;
}

export interface RunObject {
  /** Read a run's current spec with `specOf`. */
  readonly spec: RunSpec;
  /** The ID that `spec` had as a new spec. Absent for the spec of the admission. */
  readonly specId?: string | undefined;
  readonly newSpecs?: readonly NewSpec[] | undefined;
  /** A random ID that links this object to the run's entry in the head. */
  readonly token: string;
  /** The thread's generation when the run was admitted. */
  readonly life: number;
  /** The state of a run that has ended or paused, copied here before it leaves the head. A state in the head supersedes it. */
  readonly end?: Pick<HeadRun, "state" | "ticket" | "dueMarker" | "specId">;
  /** Marks a tombstone. The object is overwritten instead of deleted, because only writes can be conditional. */
  readonly gone?: boolean;
  /** Set in a migrated store, where it shows that no earlier release has admitted the run. */
  readonly format?: number;
}

export interface LoadedRunObject extends RunObject {
  readonly etag: string;
}

const maxWriteAttempts = 8;
const maxCacheBytes = 8 * 1024 * 1024;
/** The estimated size of a cached object without its input. */
const overheadBytes = 1_024;

/** Enough for the fields up to the thread ID, unless the IDs are very long. */
const idHeaderBytes = 512;
const threadIdPattern = /"spec":\{"runId":"[^"\\]*","threadId":"([^"\\]*)"/;

export class RunObjectStore {
  readonly #client: BucketClient;
  readonly #keys: S3Keys;
  readonly #oldRecords: OldRecordReporter;
  readonly #cache: ObjectCache<LoadedRunObject> = createObjectCache(maxCacheBytes);

  constructor(client: BucketClient, keys: S3Keys, oldRecords: OldRecordReporter) {
    this.#oldRecords = oldRecords;
    this.#client = client;
    this.#keys = keys;
  }

  /** Returns the cached object. Trust it only if the head has the same token. */
  cached(runId: string): LoadedRunObject | undefined {
    const found = this.#cache.get(this.#keys.run(runId));
    // Ignore a cached tombstone, because the run ID may have been reused.
    return found?.gone ? undefined : found;
  }

  async read(runId: string): Promise<LoadedRunObject | undefined> {
    const key = this.#keys.run(runId);
    const found = await this.readAt(key);
    if (found && found.spec.runId !== runId) throw corruptObjectError(key, "wrong-run", "belongs to a different run");
    return found;
  }

  /** Reads a run object by key, using the cached copy if it has the given `token`. */
  async readAt(key: string, token?: string): Promise<LoadedRunObject | undefined> {
    const known = token === undefined ? undefined : this.#cache.get(key);
    if (known && known.token === token) return known;
    const fetched = await this.#client.get(key);
    if (fetched === undefined || fetched === "same") {
      this.#cache.delete(key);
      return undefined;
    }
    const { json, blobs } = unpack("run", fetched.body, key);
    const { spec, newSpecs, ...rest } = json as RunObject;
    const found: LoadedRunObject = {
      ...rest,
      spec: runSpecFromJson(spec, blobs[0] ?? new Uint8Array(0)),
      newSpecs: newSpecs?.map((each, at) => ({ ...each, spec: runSpecFromJson(each.spec, blobs[at + 1]!) })),
      etag: fetched.etag,
    };
    if (!found.gone) this.#oldRecords.check(found.spec, found.format);
    this.#addToCache(found);
    return found;
  }

  /** Returns false if the start of the object, which is all that it reads, shows a thread ID without this prefix. */
  async mayBeOnThread(key: string, threadPrefix: string | undefined): Promise<boolean> {
    if (!threadPrefix) return true;
    const start = await this.#client.getStart(key, idHeaderBytes);
    return threadIdPattern.exec(new TextDecoder().decode(start?.body))?.[1]?.startsWith(threadPrefix) ?? true;
  }

  /** Returns the spec that the head names, or undefined if the run was deleted or its ID reused. `known` may save a read. */
  async specOf(
    runId: string,
    { token, specId }: Pick<HeadRun, "token" | "specId">,
    known: RunObject | undefined = this.cached(runId),
  ): Promise<RunSpec | undefined> {
    const found = known?.token === token && findSpec(known, specId) ? known : await this.read(runId);
    // A spec is dropped only after a later one has replaced it, so a caller that misses its own has read an old head.
    return found?.token === token && !found.gone ? copySpec(findSpec(found, specId) ?? found.spec) : undefined;
  }

  /**
   * Stores a spec that is to replace that of `run`, and drops those that no later state can name. Returns false if the run has been
   * deleted, or is known to have changed.
   */
  async addSpec({ runId, token, specId, state: { revision } }: HeadRun, id: string, spec: RunSpec): Promise<boolean> {
    for (let tries = 0; tries < maxWriteAttempts; tries++) {
      const found = await this.read(runId);
      const current = found?.token === token && !found.gone && findSpec(found, specId);
      if (!current) return false;
      if (findSpec(found, id)) return true;
      const { etag: _, newSpecs: others = [], ...object } = found;
      const newSpecs = [...others.filter((each) => each.revision >= revision), { id, revision, spec: copySpec(spec) }];
      if (await this.write({ ...object, spec: current, specId, newSpecs }, found)) return true;
    }
    throw contentionError(runId);
  }

  /**
   * Writes conditionally and returns the ETag. Returns undefined on a conflict, which may be with an earlier attempt of
   * this write.
   */
  async write(object: RunObject, previous: Pick<LoadedRunObject, "etag"> | undefined): Promise<string | undefined> {
    const { spec, ...rest } = object;
    const newSpecs = object.newSpecs?.map((each) => ({ ...each, spec: runSpecToJson(each.spec) }));
    const inputs = specsIn(object).map(({ input }) => input);
    const body = pack("run", { spec: runSpecToJson(spec), ...rest, newSpecs }, inputs);
    const etag = await this.#client.putIfWithRetries(
      this.#keys.run(spec.runId),
      body,
      previous ? { match: previous.etag } : "absent",
    );
    if (etag !== undefined) this.#addToCache({ ...object, spec: copySpec(spec), etag });
    return etag;
  }

  /** Saves final states in the run objects, skipping runs that were deleted or replaced. */
  async saveFinalStates(ends: readonly EndEntry[]): Promise<void> {
    await Promise.all(ends.map((entry) => this.#saveFinalState(entry)));
  }

  async #saveFinalState({ run }: EndEntry): Promise<void> {
    let found = this.cached(run.runId);
    for (let tries = 0; tries < maxWriteAttempts; tries++) {
      if (found?.token !== run.token) found = await this.read(run.runId);
      if (!found || found.token !== run.token || found.gone) return;
      const { state, ticket, dueMarker, specId } = run;
      if (found.end && found.end.state.revision >= state.revision) return;
      const { etag: _, ...object } = found;
      if (await this.write({ ...object, end: { state, ticket, dueMarker, specId } }, found)) return;
      found = await this.read(run.runId);
    }
    throw contentionError(run.runId);
  }

  /** Replaces the run object with a tombstone if its token still matches. */
  async writeTombstone({ runId, token }: { readonly runId: string; readonly token: string }): Promise<void> {
    for (let tries = 0; tries < maxWriteAttempts; tries++) {
      const found = await this.read(runId);
      if (!found || found.token !== token || found.gone) return;
      if (await this.write(toTombstone(found), found)) return;
    }
    throw contentionError(runId);
  }

  #addToCache(found: LoadedRunObject): void {
    const size = specsIn(found).reduce(
      (sum, { input, settings }) => sum + input.length + (settings?.length ?? 0),
      overheadBytes,
    );
    this.#cache.set(this.#keys.run(found.spec.runId), found, { size });
  }
}

function specsIn({ spec, newSpecs = [] }: RunObject): RunSpec[] {
  return [spec, ...newSpecs.map((each) => each.spec)];
}

function findSpec({ spec, specId, newSpecs }: RunObject, id: string | undefined): RunSpec | undefined {
  return id === specId ? spec : newSpecs?.find((each) => each.id === id)?.spec;
}

/** A tombstone outlives erasure, so it keeps only listed fields. Readers need just the IDs, token and generation. */
function toTombstone({ spec, token, life }: RunObject): RunObject {
  const { runId, threadId, kind, graph, maxSteps, maxAttempts, createdAtMs } = spec;
  const erased = { input: new Uint8Array(0), inputHash: "", correlationId: "" };
  return {
    spec: { runId, threadId, kind, graph, maxSteps, maxAttempts, createdAtMs, ...erased },
    token,
    life,
    gone: true,
  };
}

export function copySpec(spec: RunSpec): RunSpec {
  return { ...spec, input: spec.input.slice() };
}

function contentionError(runId: string): AgentmaticError {
  return new AgentmaticError(
    "Unavailable",
    `Could not write run ${runId}: it changed concurrently ${maxWriteAttempts} times. Retry later.`,
  );
}
