/**
 * Decides what a background job may fetch. Jobs find work by ID or through an index, and ask here before they load its
 * content, because a process outside a rule must not receive that content at all.
 */
import { zoned } from "../ids.ts";
import type { RunRecord } from "../run-record.ts";
import type { ReadScope, ZonedDocuments } from "../store/document-index.ts";
import type { DocumentStore } from "../store/document-store-interface.ts";
import type { RunReadOptions, RunStore } from "../store/run-store-interface.ts";
import type { ResidencyEnforcer } from "./residency-enforcer.ts";

export class BackgroundReader {
  readonly #store: ZonedDocuments & Pick<RunStore, "getRun">;
  readonly #enforcer: ResidencyEnforcer;

  constructor(store: ZonedDocuments & Pick<RunStore, "getRun">, enforcer: ResidencyEnforcer) {
    this.#store = store;
    this.#enforcer = enforcer;
  }

  /** A rule always allows its store's region. Elsewhere, a run's input is read only once the run has been adopted. */
  runReadOptions(storeRegion: string): RunReadOptions {
    const mayBeExcluded = storeRegion !== "" && storeRegion !== this.#enforcer.region;
    return { omitInput: this.#store.zones !== undefined || mayBeExcluded };
  }

  /** Leaves out the input wherever a rule could exclude this process. */
  getRun(runId: string): Promise<RunRecord | undefined> {
    return this.#store.getRun(runId, { omitInput: this.#enforcer.canBeExcluded(runId) });
  }

  async mayReadThread(threadId: string): Promise<boolean> {
    return this.#enforcer.isInside(await this.#enforcer.threadRule(threadId));
  }

  /** Whether the rules of the run that a document describes, of its thread and of its graph all allow this process. */
  async mayRead(id: string, { residency, threadId, graph, version }: ReadScope): Promise<boolean> {
    const enforcer = this.#enforcer;
    // Every rule includes the region of the store that accepted it.
    const storeRegion = await enforcer.storeRegion(id);
    if (storeRegion === "" || storeRegion === enforcer.region) return true;
    if (!enforcer.isInside(enforcer.read(residency))) return false;
    if (threadId !== undefined && !(await this.mayReadThread(threadId))) return false;
    return enforcer.isInside(await enforcer.graphRule(id, graph, version));
  }

  /** Whether this process may list the content of one zone's store, whatever its rules. */
  async mayScan(store: DocumentStore): Promise<boolean> {
    const [zone = ""] = [...(this.#store.zones ?? [])].find(([, candidate]) => candidate === store) ?? [];
    const id = zoned(zone, "any");
    await this.#enforcer.storeRegion(id);
    return !this.#enforcer.isOutsideStoreZone(id);
  }
}
