/**
 * Stores the long strings and lists of a thread's turns once, such as the attachments and the history that a page sends with every message.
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
  concurrentRequests,
  decodeFileDocument,
  encodeFileDocument,
  type FileAttribution,
  type FileDocument,
  FileKeys,
  pieceChars,
  readFileText,
} from "./file-documents.ts";
import {
  type FileReference,
  fileTag,
  findItems,
  isFileReference,
  isLongText,
  replaceItems,
} from "./file-references.ts";
import { packLists, parseBlock } from "./list-blocks.ts";

/** A file that has been written or reused, but that a deleter may not know to be in use. */
interface UnconfirmedFile {
  readonly name: string;
  readonly text: string;
  readonly salt: string;
}

interface StoredFiles {
  readonly salt: string;
  /** The version of each document, by key. */
  readonly versions: ReadonlyMap<string, string>;
}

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
   * Returns the value with references in place of its long strings, and of most items of its long lists. Call `confirm` once it is stored.
   *
   * @throws `ResidencyViolation` before writing to a store that the rule excludes.
   */
  async pack(value: unknown): Promise<unknown> {
    let stored: Promise<StoredFiles> | undefined;
    const store = async (texts: readonly string[]): Promise<FileReference[]> => {
      const unknown = [...new Set(texts)].filter((text) => !this.#namesByText.has(text));
      if (unknown.length > 0) {
        stored ??= this.#listFiles();
        await this.#writeFiles(unknown, await stored);
      }
      return texts.map((text) => this.#referTo(text));
    };
    await store(findItems(value, isLongText).map(String));
    const toReference = (item: string | URL) => ({
      ...this.#referTo(String(item)),
      ...(item instanceof URL && { isUrl: true }),
    });
    return await packLists(replaceItems(value, isLongText, toReference), store);
  }

  /** Throws `DataLoss` if a file has been deleted. */
  async unpack(value: unknown): Promise<unknown> {
    const expanded = await this.unpackLists(value);
    const references = findItems(expanded, isFileReference);
    if (references.length === 0) return expanded;
    await forEachConcurrently(references, (reference) => this.#readFile(reference));
    return replaceItems(expanded, isFileReference, ({ [fileTag]: name, isUrl }) => {
      const text = this.#textsByName.get(name)!;
      return isUrl ? new URL(text) : text;
    });
  }

  /** Like `unpack`, but keeps the references to long strings. */
  async unpackLists(value: unknown): Promise<unknown> {
    const isBlock = (item: unknown): item is FileReference => isFileReference(item) && item.isBlock === true;
    const hasBlocks = (item: unknown): item is unknown[] => Array.isArray(item) && item.some(isBlock);
    const blocks = findItems(value, hasBlocks).flatMap((list) => list.filter(isBlock));
    if (blocks.length === 0) return value;
    await forEachConcurrently(blocks, (block) => this.#readFile(block));
    const itemsOf = (item: unknown) => (isBlock(item) ? parseBlock(this.#textsByName.get(item[fileTag])!) : [item]);
    return await this.unpackLists(replaceItems(value, hasBlocks, (list) => list.flatMap(itemsOf)));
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
        await this.#forEachPiece(name, text, (key, piece) =>
          this.#put(key, { text: piece }, versions.get(key) ?? null),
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

  async #listFiles(): Promise<StoredFiles> {
    const { threadId, residency } = this.#attribution;
    if (residency) checkStoreRegion(residency, (await cachedIdentity(this.#saver, threadId)).region);
    return { salt: await this.#loadSalt(), versions: await this.#keys.listVersions(this.#saver) };
  }

  #writeFiles(texts: readonly string[], { salt, versions }: StoredFiles): Promise<void> {
    return forEachConcurrently(texts, async (text) => {
      const name = await hashText(salt, text);
      this.#unconfirmed.push({ name, text, salt });
      await this.#forEachPiece(name, text, async (key, piece) => {
        if (!versions.has(key)) await putIfAbsent(this.#saver, this.#toWrite(key, { text: piece }));
      });
      this.#remember(name, text);
    });
  }

  async #readFile(reference: FileReference): Promise<void> {
    const name = reference[fileTag];
    if (this.#textsByName.has(name)) return;
    const text = await readFileText(this.#saver, this.#keys, reference);
    if (text === undefined)
      throw new AgentmaticError(
        "DataLoss",
        `The turn's file ${name} is not stored on its thread. Send the message again.`,
      );
    this.#remember(name, text);
  }

  #forEachPiece(name: string, text: string, visit: (key: DocumentKey, piece: string) => Promise<void>): Promise<void> {
    const starts = Array.from({ length: Math.ceil(text.length / pieceChars) }, (_, index) => index * pieceChars);
    return forEachConcurrently(starts, (start) =>
      visit(this.#keys.piece(name, start / pieceChars), text.slice(start, start + pieceChars)),
    );
  }

  #referTo(text: string): FileReference {
    return { [fileTag]: this.#namesByText.get(text)!, length: text.length };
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

async function forEachConcurrently<Item>(items: readonly Item[], visit: (item: Item) => Promise<void>): Promise<void> {
  for (let first = 0; first < items.length; first += concurrentRequests) {
    const visits = items.slice(first, first + concurrentRequests).map(visit);
    // Even after a failure, no write may follow the cleanup.
    await Promise.allSettled(visits);
    await Promise.all(visits);
  }
}

/** The platform's hash does not block the event loop. JSON keeps lone surrogates apart, which UTF-8 would not. */
async function hashText(salt: string, text: string): Promise<string> {
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(JSON.stringify([salt, text])));
  return bytesToHex(new Uint8Array(digest, 0, 16));
}
