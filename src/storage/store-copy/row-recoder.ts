/** Decrypts the rows of a store, each of which may be plain or encrypted, and encodes them for the target of a copy. */
import { AgentmaticError } from "../../errors.ts";
import type { RunRecord } from "../../run/run-record.ts";
import { itemPrefix } from "../../run/store/document-store-interface.ts";
import { decodeThreadRecord, encodeThreadRecord, threadRecordPrefix } from "../../run/store/thread-record.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { decodeItemRecord, encodeItemRecord } from "../long-term-store/item-record.ts";
import { decodeVector, encodeVector } from "../long-term-store/item-vectors.ts";
import { Compression } from "../saver-wrappers/compression/compressed-saver.ts";
import { isEncrypted } from "../saver-wrappers/encryption/cipher.ts";
import { Encryption, encryptedValuesOfRun } from "../saver-wrappers/encryption/encrypted-saver.ts";
import type { KeyRing } from "../saver-wrappers/encryption/key-ring.ts";
import { mapValuesAsync } from "../saver-wrappers/transform/transformed-saver.ts";
import {
  bodyLocation,
  channelValueLocation,
  deltaLocation,
  documentLocation,
  inputLocation,
  messageLocation,
  replyLocation,
  taskWriteLocation,
  type ValueLocation,
} from "../saver-wrappers/transform/value-location.ts";
import type { StoreRows } from "./bulk-access-interface.ts";

type Document = StoreRows["documents"];

/** Compression lies outside encryption, so compressed values are copied as they are. */
export class RowRecoder {
  readonly #encryption: Encryption | undefined;
  readonly #compression: Compression = new Compression(0);
  readonly #indexesVectors: boolean;

  /** With `keys`, the target is encrypted with the current one. */
  constructor(keys: KeyRing | undefined, target: Saver) {
    this.#encryption = keys && new Encryption(keys);
    this.#indexesVectors = !keys && target.searchIndex?.nearest !== undefined;
  }

  async run(stored: RunRecord): Promise<RunRecord> {
    const record = await this.#readRun(stored);
    if (!this.#encryption) return record;
    const { spec, state } = record;
    return {
      ...record,
      spec: await this.#encryption.writeSpec(spec),
      state: await this.#encryption.writeState(spec.runId, state),
    };
  }

  async #readRun(stored: RunRecord): Promise<RunRecord> {
    const [isSpecEncrypted, isOutcomeEncrypted, areNamesEncrypted] = encryptedValuesOfRun(stored).map(isEncrypted);
    if (!isSpecEncrypted && !isOutcomeEncrypted && !areNamesEncrypted) return stored;
    const encryption = this.#requireKeys(inputLocation(stored.spec));
    const spec = isSpecEncrypted ? (await encryption.readSpec(stored.spec)).spec : stored.spec;
    const outcome = isOutcomeEncrypted
      ? await encryption.readOutcome(spec.runId, stored.state, true)
      : stored.state.outcome;
    return {
      ...stored,
      spec,
      state: { ...stored.state, outcome, history: await encryption.readHistory(spec.runId, stored.state) },
    };
  }

  async checkpoint(row: StoreRows["checkpoints"]): Promise<StoreRows["checkpoints"]> {
    const { threadId, seq, hollow, checkpoint } = row;
    const [values, changes, body] = await Promise.all([
      mapValuesAsync(checkpoint.values, (bytes, name) =>
        this.#recode(bytes, channelValueLocation(threadId, seq, name)),
      ),
      mapValuesAsync(checkpoint.changes ?? {}, (bytes, name) =>
        this.#recode(bytes, deltaLocation(threadId, seq, name)),
      ),
      // A pruned checkpoint has no body.
      hollow ? checkpoint.body : this.#recode(checkpoint.body, bodyLocation(threadId, seq, checkpoint)),
    ]);
    return { ...row, checkpoint: { ...checkpoint, values, changes, body } };
  }

  async write(row: StoreRows["writes"]): Promise<StoreRows["writes"]> {
    return { ...row, data: await this.#recode(row.data, taskWriteLocation(row.threadId, row)) };
  }

  async message(row: StoreRows["messages"]): Promise<StoreRows["messages"]> {
    const location = (row.isConsumed ? replyLocation : messageLocation)(row.threadId, row.key);
    return { ...row, data: row.data && (await this.#recode(row.data, location)) };
  }

  /** Also derives what the target indexes. */
  async document(stored: Document): Promise<Document> {
    const { key, version, value, ...indexed } = stored.key.startsWith(itemPrefix)
      ? await this.#placeVectors(stored)
      : stored;
    const document = { key, version, value: await this.#recode(value, documentLocation(stored)), ...indexed };
    if (!key.startsWith(threadRecordPrefix)) return document;
    const index = encodeThreadRecord("", decodeThreadRecord(await this.readDocument(stored))).index!;
    const [terms = index.terms] = (await this.#encryption?.blindTerms(index.terms)) ?? [];
    return { ...document, index: { ...index, terms } };
  }

  /** Returns a document as an application reads it. */
  async readDocument(stored: Document): Promise<Document> {
    const location = documentLocation(stored);
    return { ...stored, value: await this.#compression.read(await this.#decrypt(stored.value, location), location) };
  }

  /** An item's vectors are in the store's index if it has one and is not encrypted, and otherwise in the item. */
  async #placeVectors(stored: Document): Promise<Document> {
    const { key, version, embedding, extraEmbeddings = [] } = stored;
    if (this.#indexesVectors ? embedding : !embedding) return stored;
    const { vectors, ...record } = decodeItemRecord(await this.readDocument(stored));
    if (embedding) {
      const encoded = [embedding, ...extraEmbeddings].map(encodeVector);
      return { key, version, value: encodeItemRecord({ ...record, vectors: encoded }) };
    }
    const [first, ...others] = vectors?.map(decodeVector) ?? [];
    return first
      ? { key, version, value: encodeItemRecord(record), embedding: first, extraEmbeddings: others }
      : stored;
  }

  async #recode(bytes: Uint8Array, location: ValueLocation): Promise<Uint8Array> {
    const plain = await this.#decrypt(bytes, location);
    return this.#encryption ? await this.#encryption.write(plain, location) : plain;
  }

  async #decrypt(bytes: Uint8Array, location: ValueLocation): Promise<Uint8Array> {
    return isEncrypted(bytes) ? await this.#requireKeys(location).read(bytes, location) : bytes;
  }

  #requireKeys({ title }: ValueLocation): Encryption {
    if (this.#encryption) return this.#encryption;
    const text = `Cannot copy ${title}: it is encrypted. Set AGENTMATIC_ENCRYPTION_KEYS to the store's keys.`;
    throw new AgentmaticError("FailedPrecondition", text);
  }
}
