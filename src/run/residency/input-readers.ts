/**
 * Keeps a signal or queued run from an attempt that its rule excludes (P28). A check of the rule alone would leave this race:
 *
 * 1. A worker in the US finds that the thread's rule allows it.
 * 2. A sender narrows the rule to the EU, and stores its input.
 * 3. The worker fetches the thread's messages or queued runs.
 *
 * The worker therefore registers before step 1, and the sender looks for readers between its two writes. At least one of them sees
 * the other's write.
 */
import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { writeDocument } from "../store/collections.ts";
import { readVersionedDocument, retryOnConflict } from "../store/document-scans-and-updates.ts";
import type { DocumentStore, StoredDocument } from "../store/document-store-interface.ts";
import { allowsRegion } from "./rule.ts";
import { ThreadRuleStore } from "./thread-rule-store.ts";

interface Reader {
  readonly region: string;
  /** By the store's clock (P31). */
  readonly untilMs: number;
}

const format = 1;
/** How long a reader that has died keeps senders out. This is three times the default lease of its claim. */
const leaseMs = 30_000;

export class InputReaders {
  readonly #store: DocumentStore;
  readonly #threadId: string;
  readonly #ports: Pick<Ports, "clock" | "ids">;

  constructor(store: DocumentStore, threadId: string, ports: Pick<Ports, "clock" | "ids">) {
    this.#store = store;
    this.#threadId = threadId;
    this.#ports = ports;
  }

  /** Returns a function that ends the registration. If that fails, or another reader has registered since, it expires instead. */
  register(region: string): Promise<() => Promise<void>> {
    const [store, { clock, ids }] = [this.#store, this.#ports];
    const key = `reader/${this.#threadId}` as const;
    return retryOnConflict(async () => {
      const stored = await store.getDocument(key);
      const others = this.#decode(stored);
      const readers = [...others, { region, untilMs: clock.wallMs() + leaseMs }];
      const value = new TextEncoder().encode(JSON.stringify({ format, readers }));
      const version = ids.next();
      await writeDocument(store, { key, version, expected: stored?.version ?? null, value });
      return () =>
        (others.length > 0
          ? writeDocument(store, { key, version: ids.next(), expected: version, value: stored!.value })
          : store.deleteDocument(key, version)
        ).catch(() => undefined);
    });
  }

  /** Whether the thread's current rule allows the region. */
  async allows(region: string): Promise<boolean> {
    const rule = await new ThreadRuleStore(this.#store, this.#ports.ids).get(this.#threadId);
    return !rule || allowsRegion(rule, region);
  }

  /** A sender calls this after it has narrowed the rule, and before it stores its input. Throws `Unavailable`. */
  async check(): Promise<void> {
    for (const { region } of this.#decode(await this.#store.getDocument(`reader/${this.#threadId}`))) {
      if (await this.allows(region)) continue;
      const text =
        "residency: a worker outside the rule is reading this thread, so the input was not stored. Try again.";
      throw new AgentmaticError("Unavailable", text, { retryAfterMs: 1_000, details: { reason: "excluded-reader" } });
    }
  }

  #decode(document: StoredDocument | undefined): Reader[] {
    const readers = document ? (readVersionedDocument(document, format).readers as Reader[]) : [];
    return readers.filter(({ untilMs }) => untilMs > this.#ports.clock.wallMs());
  }
}
