import type { DocumentPut } from "../../run/store/document-store-interface.ts";
import type { Admission, Admitted, Transaction } from "../../run/store/run-store-interface.ts";
import { MemorySaver } from "../checkpoint/memory/memory-saver.ts";
import type { Saver, StoreIdentity } from "../checkpoint/saver.ts";

/**
 * Stands in for the store while a run is admitted in an application's transaction. That admission must not wait for a connection of
 * its own, because open transactions may hold all that a pooler has. The run starts a new thread, so every read finds nothing. Its
 * documents are collected, and stored with the run by one statement, which also handles a run that exists already.
 */
export class TransactionDraftSaver extends MemorySaver {
  readonly #store: Saver;
  readonly #identity: StoreIdentity;
  readonly #execute: Transaction;
  readonly #documents: Map<string, DocumentPut> = new Map();

  constructor(store: Saver, identity: StoreIdentity, execute: Transaction) {
    super();
    this.#store = store;
    this.#identity = identity;
    this.#execute = execute;
  }

  override async identity(): Promise<StoreIdentity> {
    return this.#identity;
  }

  override async putDocument(put: DocumentPut): Promise<void> {
    await super.putDocument(put);
    this.#documents.set(put.key, put);
  }

  override admit(admission: Admission): Promise<Admitted> {
    const { submissionHash } = admission.spec;
    const documents = [...this.#documents.values()];
    const submissionHashes = submissionHash === undefined ? [] : [submissionHash];
    return this.#store.admit({ ...admission, transaction: { execute: this.#execute, documents, submissionHashes } });
  }
}
