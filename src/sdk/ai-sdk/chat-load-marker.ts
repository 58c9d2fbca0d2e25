/**
 * A page loads the history and then resumes the stream, possibly at another replica and with nothing that links the two
 * requests. This marker records that a history had an unfinished answer, which is then replayed even if it has just ended.
 */

import { AgentmaticError } from "../../errors.ts";
import { type DocumentKey, writeDocument } from "../../run/store/collections.ts";
import { readDocument, type StoredDocument } from "../../run/store/document-store-interface.ts";
import type { OpenThread } from "../state-graph/compiled-graph.ts";

/** The longest time between a page's two requests. */
const validMs = 60_000;
/** A page that polls its history rewrites the marker only this often. */
const refreshMs = 5_000;

export class ChatLoadMarker {
  readonly #thread: Pick<OpenThread, "saver" | "ports">;
  readonly #key: DocumentKey;

  constructor(thread: Pick<OpenThread, "saver" | "ports">, threadId: string) {
    this.#thread = thread;
    this.#key = `chatload/${threadId}`;
  }

  async set(): Promise<void> {
    const { saver, ports } = this.#thread;
    const previous = await saver.getDocument(this.#key);
    if (this.#ageMs(previous) < refreshMs) return;
    const value = new TextEncoder().encode(JSON.stringify({ format: 1, atMs: ports.clock.wallMs() }));
    const write = { key: this.#key, version: ports.ids.next(), expected: previous?.version ?? null, value };
    await writeDocument(saver, write).catch((thrown: unknown) => {
      // Another page has just set it.
      if (!AgentmaticError.is(thrown, "Conflict")) throw thrown;
    });
  }

  async isSet(): Promise<boolean> {
    return this.#ageMs(await this.#thread.saver.getDocument(this.#key)) < validMs + refreshMs;
  }

  #ageMs(document: StoredDocument | undefined): number {
    return document
      ? this.#thread.ports.clock.wallMs() - Number(readDocument(document).atMs)
      : Number.POSITIVE_INFINITY;
  }
}
