/** Passes a model's stream on to the SDK while it is being recorded. */
import type { LanguageModelV4StreamPart } from "@ai-sdk/provider";
import { PushStream } from "../push-stream.ts";

type Part = LanguageModelV4StreamPart;

export class StreamedResponse {
  /** What has been read, with consecutive deltas merged, since a replay costs CPU time per part. */
  readonly parts: Part[] = [];
  readonly #output: PushStream<Part> = new PushStream((reason) => void this.#reader?.cancel(reason).catch(() => {}));
  readonly #withheld: Part[] = [];
  readonly #renamedIds: Map<string, string> = new Map();
  readonly #usedIds: Set<string>;
  readonly #step: number;
  #reader: ReadableStreamDefaultReader<Part> | undefined;

  /** @param usedIds The IDs of the text and reasoning parts of earlier responses. */
  constructor(usedIds: Set<string>, step: number) {
    this.#usedIds = usedIds;
    this.#step = step;
  }

  get stream(): ReadableStream<Part> {
    return this.#output.readable;
  }

  async read(
    stream: ReadableStream<Part>,
    signal: AbortSignal | undefined,
    onPart: (part: Part) => void,
  ): Promise<void> {
    const reader = stream.getReader();
    const cancel = () => void reader.cancel(signal?.reason).catch(() => undefined);
    this.#reader = reader;
    signal?.addEventListener("abort", cancel, { once: true });
    try {
      signal?.throwIfAborted();
      for (let next = await reader.read(); !next.done; next = await reader.read()) {
        const part = next.value;
        this.#append(part);
        onPart(part);
        // The SDK approves and runs tools as their calls arrive, which it may do only for a response that is stored.
        const mustWait = part.type === "finish" || (part.type === "tool-call" && !part.providerExecuted);
        if (mustWait || this.#withheld.length > 0) this.#withheld.push(part);
        else this.#send(part);
      }
      signal?.throwIfAborted();
    } finally {
      signal?.removeEventListener("abort", cancel);
    }
  }

  /** Sends the rest of a response that is now stored, or all of one that an earlier execution stored. */
  end(storedParts: readonly Part[] = this.#withheld): void {
    for (const part of storedParts) this.#send(part);
    this.#output.close();
  }

  fail(error: unknown): void {
    this.#output.fail(error);
  }

  #append(part: Part): void {
    const last = this.parts.at(-1);
    if (part.type === "raw") return;
    if ("delta" in part && last?.type === part.type && last.id === part.id && !part.providerMetadata)
      this.parts[this.parts.length - 1] = { ...last, delta: last.delta + part.delta };
    else this.parts.push(part);
  }

  /** Makes part IDs unique. Otherwise the SDK would draw a new ID from the generator that also numbers approvals, and shift their IDs. */
  #send(part: Part): void {
    const kind = part.type.startsWith("text-") ? "text" : part.type.startsWith("reasoning-") ? "reasoning" : undefined;
    if (!kind || !("id" in part) || part.id === undefined) {
      this.#output.push(part);
      return;
    }
    const key = `${kind} ${part.id}`;
    if (part.type.endsWith("-start")) {
      let id = part.id;
      while (this.#usedIds.has(`${kind} ${id}`)) id = `${id}-${this.#step}`;
      this.#usedIds.add(`${kind} ${id}`);
      this.#renamedIds.set(key, id);
    }
    const id = this.#renamedIds.get(key) ?? part.id;
    this.#output.push(id === part.id ? part : ({ ...part, id } as Part));
  }
}
