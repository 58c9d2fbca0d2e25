/**
 * Stores the long strings of a thread's turns once, such as the attachments that a page sends with every message.
 *
 * A deletion can race with the reuse of a file:
 *
 * 1. The writer finds that the file is stored, and skips it.
 * 2. The deleter finds no reference to the file.
 * 3. The writer stores its reference, and the deleter deletes the file.
 *
 * The salt's document orders the two. The deleter removes it first, unless it has changed since before step 2. The writer changes it after
 * step 3, and if it is gone, writes the file again with a new version.
 */
import { bytesToHex } from "@noble/hashes/utils.js";
import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { checkStoreRegion } from "../../run/residency/enforcement-points.ts";
import { cachedIdentity } from "../../run/store/cached-identity.ts";
import { type DocumentKey, writeDocument } from "../../run/store/collections.ts";
import { deleteByKey, isUnreadable, putIfAbsent, retryOnConflict } from "../../run/store/document-scans-and-updates.ts";
import type { StoredDocument } from "../../run/store/document-store-interface.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { deleteUnusedFiles } from "./delete-unused-files.ts";
import {
  decodeFileDocument,
  encodeFileDocument,
  type FileAttribution,
  type FileDocument,
  FileKeys,
  pieceChars,
} from "./file-documents.ts";
import {
  type FileReference,
  fileTag,
  findItems,
  isFileReference,
  isLongText,
  replaceItems,
} from "./file-references.ts";

/** A file that has been written or reused, but that a deleter may not know to be in use. */
interface UnconfirmedFile {
  readonly name: string;
  readonly text: string;
  readonly salt: string;
}

const concurrentPieces = 8;

export class TurnFiles {
  readonly #saver: Saver;
  readonly #ports: Pick<Ports, "clock" | "ids">;
  readonly #attribution: FileAttribution;
  readonly #keys: FileKeys;
  readonly #namesByText: Map<string, string> = new Map();
  readonly #textsByName: Map<string, string> = new Map();
  readonly #unconfirmed: UnconfirmedFile[] = [];

  constructor(saver: Saver, ports: Pick<Ports, "clock" | "ids">, attribution: FileAttribution) {
    this.#saver = saver;
    this.#ports = ports;
    this.#attribution = attribution;
    this.#keys = new FileKeys(attribution.threadId);
  }

  /**
   * Returns the value with references in place of its long strings. Call `confirm` once it is stored.
   *
   * @throws `ResidencyViolation` before writing to a store that the rule excludes.
   */
  async pack(value: unknown): Promise<unknown> {
    const texts = new Set(findItems(value, isLongText).map(String));
    if (texts.size === 0) return value;
    const unknown = [...texts].filter((text) => !this.#namesByText.has(text));
    if (unknown.length > 0) await this.#writeFiles(unknown);
    return replaceItems(value, isLongText, (item) => ({
      [fileTag]: this.#namesByText.get(String(item))!,
      length: String(item).length,
      ...(item instanceof URL && { isUrl: true }),
    }));
  }

  /** Throws `DataLoss` if a file has been deleted. */
  async unpack(value: unknown): Promise<unknown> {
    const references = findItems(value, isFileReference);
    if (references.length === 0) return value;
    for (const reference of references) if (!this.#textsByName.has(reference[fileTag])) await this.#readFile(reference);
    return replaceItems(value, isFileReference, ({ [fileTag]: name, isUrl }) => {
      const text = this.#textsByName.get(name)!;
      return isUrl ? new URL(text) : text;
    });
  }

  /** Protects the packed files from a concurrent deletion, now that this run refers to them. */
  async confirm(runId: string): Promise<void> {
    if (this.#unconfirmed.length === 0) return;
    await retryOnConflict(async () => {
      const document = await this.#readSalt();
      const salt = document && decodeFileDocument(document).salt;
      if (document && salt) await this.#put(this.#keys.salt, { salt }, document.version);
      const doubtful = this.#unconfirmed.filter((file) => file.salt !== salt);
      if (doubtful.length === 0) return;
      const versions = await this.#keys.listVersions(this.#saver);
      for (const { name, text } of doubtful)
        await this.#forEachPiece(name, text.length, (key, start) =>
          this.#put(key, { text: text.slice(start, start + pieceChars) }, versions.get(key) ?? null),
        );
    });
    // Documents have no fence, so a run that has been erased meanwhile has to remove what it wrote.
    if (!(await this.#saver.getRun(runId, { omitInput: true }))) await this.discard();
    this.#unconfirmed.length = 0;
  }

  /** Deletes the packed files that nothing refers to, as after a refused admission. */
  async discard(): Promise<void> {
    if (this.#unconfirmed.splice(0).length > 0) await deleteUnusedFiles(this.#saver, this.#attribution.threadId, []);
  }

  async #writeFiles(texts: readonly string[]): Promise<void> {
    const { threadId, residency } = this.#attribution;
    if (residency) checkStoreRegion(residency, (await cachedIdentity(this.#saver, threadId)).region);
    const salt = await this.#loadSalt();
    const versions = await this.#keys.listVersions(this.#saver);
    for (const text of texts) {
      const name = await hashText(salt, text);
      this.#unconfirmed.push({ name, text, salt });
      await this.#forEachPiece(name, text.length, async (key, start) => {
        if (!versions.has(key))
          await putIfAbsent(this.#saver, this.#toWrite(key, { text: text.slice(start, start + pieceChars) }));
      });
      this.#remember(name, text);
    }
  }

  async #readFile({ [fileTag]: name, length }: FileReference): Promise<void> {
    const pieces: string[] = [];
    await this.#forEachPiece(name, length, async (key, start) => {
      const document = await this.#saver.getDocument(key);
      if (!document)
        throw new AgentmaticError(
          "DataLoss",
          `The turn's file ${name} is not stored on its thread. Send the message again.`,
        );
      pieces[start / pieceChars] = decodeFileDocument(document).text!;
    });
    this.#remember(name, pieces.join(""));
  }

  async #forEachPiece(
    name: string,
    length: number,
    visit: (key: DocumentKey, start: number) => Promise<void>,
  ): Promise<void> {
    const count = Math.ceil(length / pieceChars);
    for (let first = 0; first < count; first += concurrentPieces) {
      const indexes = Array.from({ length: Math.min(concurrentPieces, count - first) }, (_, offset) => first + offset);
      const visits = indexes.map((index) => visit(this.#keys.piece(name, index), index * pieceChars));
      // Even after a failure, no write may follow the cleanup.
      await Promise.allSettled(visits);
      await Promise.all(visits);
    }
  }

  #loadSalt(): Promise<string> {
    return retryOnConflict(async () => {
      const stored = await this.#readSalt();
      if (stored) return decodeFileDocument(stored).salt!;
      const salt = this.#ports.ids.next() + this.#ports.ids.next();
      await this.#put(this.#keys.salt, { salt }, null);
      return salt;
    });
  }

  async #readSalt(): Promise<StoredDocument | undefined> {
    try {
      return await this.#saver.getDocument(this.#keys.salt);
    } catch (thrown) {
      if (!isUnreadable(thrown)) throw thrown;
      // Its encryption key was retired. With a new salt, the files are stored again under the current key.
      await deleteByKey(this.#saver, this.#keys.salt);
      return undefined;
    }
  }

  #put(key: DocumentKey, content: Pick<FileDocument, "salt" | "text">, expected: string | null): Promise<void> {
    return writeDocument(this.#saver, { ...this.#toWrite(key, content), expected });
  }

  #toWrite(key: DocumentKey, content: Pick<FileDocument, "salt" | "text">) {
    const { clock, ids } = this.#ports;
    return {
      key,
      version: ids.next(),
      value: encodeFileDocument({ ...this.#attribution, atMs: clock.wallMs(), ...content }),
    };
  }

  #remember(name: string, text: string): void {
    this.#namesByText.set(text, name);
    this.#textsByName.set(name, text);
  }
}

/** The platform's hash does not block the event loop. JSON keeps lone surrogates apart, which UTF-8 would not. */
async function hashText(salt: string, text: string): Promise<string> {
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(JSON.stringify([salt, text])));
  return bytesToHex(new Uint8Array(digest, 0, 16));
}
