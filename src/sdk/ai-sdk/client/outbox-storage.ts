/** Keeps the unsent posts of a chat in the browser, so that they outlive a reload. */
import { systemPorts } from "../../../ports.ts";
import type { ChatMessage } from "./merge-history.ts";

/** The members of the Web Storage API that the outbox uses. */
export interface WebStorage {
  readonly length: number;
  key(index: number): string | null;
  getItem(key: string): string | null;
  setItem(key: string, value: string): void;
  removeItem(key: string): void;
}

/** A post without its headers, which may hold a token. */
interface StoredPost {
  readonly message: ChatMessage;
  readonly body: object;
  readonly savedAtMs: number;
}

const namespace = "agentmatic-outbox:";
/** Posts expire, because the browser would otherwise keep their text forever if the user never returns to the chat. */
const maxAgeMs = 30 * 24 * 3_600_000;

/** Each post is an item of its own, so that two tabs never overwrite each other's posts. */
export class OutboxStorage {
  readonly #storage: WebStorage;
  readonly #prefix: string;
  /** The messages that this tab knows to have been stored. */
  readonly #storedIds: Set<string> = new Set();

  constructor(storage: WebStorage, api: string, chatId: string, viewer: string) {
    this.#storage = storage;
    this.#prefix = namespace + JSON.stringify([api.replace(/\?.*/, ""), chatId, viewer]);
  }

  /** Returns this outbox's posts, oldest first. Deletes the expired and unreadable posts of all outboxes. */
  load(): StoredPost[] {
    const keys = Array.from({ length: this.#storage.length }, (_, index) => this.#storage.key(index) ?? "");
    const posts: StoredPost[] = [];
    for (const key of keys.filter((each) => each.startsWith(namespace))) {
      const post = this.#read(key);
      if (!post || systemPorts.clock.wallMs() - post.savedAtMs > maxAgeMs) this.#storage.removeItem(key);
      else if (key.startsWith(this.#prefix)) posts.push(post);
    }
    for (const { message } of posts) this.#storedIds.add(message.id);
    return posts.sort((a, b) => a.savedAtMs - b.savedAtMs);
  }

  save(message: ChatMessage, body: object = {}): void {
    const key = this.#prefix + message.id;
    const savedAtMs = this.#read(key)?.savedAtMs ?? systemPorts.clock.wallMs();
    try {
      this.#storage.setItem(key, JSON.stringify({ message, body, savedAtMs } satisfies StoredPost));
      this.#storedIds.add(message.id);
    } catch {
      // The storage is full, for example because of an attachment. The page still has the post in memory.
    }
  }

  delete(messageId: string): void {
    this.#storedIds.delete(messageId);
    this.#storage.removeItem(this.#prefix + messageId);
  }

  /** Lists the posts that another tab has discarded or delivered. */
  listDeletedElsewhere(): string[] {
    return [...this.#storedIds].filter((id) => !this.#read(this.#prefix + id));
  }

  #read(key: string): StoredPost | undefined {
    try {
      const post = JSON.parse(this.#storage.getItem(key) ?? "") as StoredPost;
      return Array.isArray(post.message.parts) && Number.isFinite(post.savedAtMs) ? post : undefined;
    } catch {
      return undefined;
    }
  }
}

/** Returns null outside a page, and in a browser whose user has blocked site data. */
export function findLocalStorage(): WebStorage | null {
  try {
    return ("document" in globalThis && (globalThis as { localStorage?: WebStorage }).localStorage) || null;
  } catch {
    return null;
  }
}
