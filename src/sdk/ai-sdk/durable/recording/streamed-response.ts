/** Passes a model's stream on to the SDK while it is being recorded. */
import type { LanguageModelV4StreamPart } from "@ai-sdk/provider";
import { checkFinished } from "../../../agent/model/response/assemble-response.ts";
import { PushStream } from "../push-stream.ts";
import { continuesDelta, DeltaWindow, type DeltaWindowOptions } from "./delta-window.ts";

type Part = LanguageModelV4StreamPart;

/** The SDK puts none of these in a step's content, so another response can follow them. */
const metadataTypes: ReadonlySet<string> = new Set(["stream-start", "response-metadata", "raw", "ping"]);

export class StreamedResponse {
  /** What has been read, with consecutive deltas merged, since a replay costs CPU time per part. */
  readonly parts: Part[] = [];
  /** Whether the SDK has got content, which cannot be taken back. */
  hasOutput = false;
  readonly #output: PushStream<Part> = new PushStream((reason) => {
    this.#isCancelled = true;
    this.#reader?.cancel(reason).catch(() => undefined);
  });
  readonly #withheld: Part[] = [];
  readonly #renamedIds: Map<string, string> = new Map();
  readonly #usedIds: Set<string>;
  readonly #step: number;
  readonly #windowOptions: DeltaWindowOptions;
  #reader: ReadableStreamDefaultReader<Part> | undefined;
  #isCancelled = false;

  /** @param usedIds The IDs of the text and reasoning parts of earlier responses. */
  constructor(usedIds: Set<string>, step: number, windowOptions: DeltaWindowOptions) {
    this.#usedIds = usedIds;
    this.#step = step;
    this.#windowOptions = windowOptions;
  }

  get stream(): ReadableStream<Part> {
    return this.#output.readable;
  }

  /**
   * Reads a response in place of any earlier one. An error part ends it if `endsResponse` says so, and is then withheld.
   *
   * @throws `Unavailable` if the stream is cut off without an error part.
   */
  async read(
    stream: ReadableStream<Part>,
    signal: AbortSignal | undefined,
    onPart: (part: Part) => void,
    endsResponse: (error: unknown) => boolean,
  ): Promise<void> {
    this.parts.length = 0;
    this.#withheld.length = 0;
    const reader = stream.getReader();
    const cancel = () => void reader.cancel(signal?.reason).catch(() => undefined);
    this.#reader = reader;
    signal?.addEventListener("abort", cancel, { once: true });
    const window = new DeltaWindow(this.#windowOptions, (part) => this.#send(part));
    try {
      signal?.throwIfAborted();
      for (let next = await reader.read(); !next.done; next = await reader.read()) {
        const part = next.value;
        this.#append(part);
        onPart(part);
        if (part.type === "error" && endsResponse(part.error)) {
          this.#withheld.push(part);
          return cancel();
        }
        // The SDK approves and runs tools as their calls arrive, which it may do only for a response that is stored.
        const mustWait = part.type === "finish" || (part.type === "tool-call" && !part.providerExecuted);
        if (mustWait) window.flush();
        if (mustWait || this.#withheld.length > 0) this.#withheld.push(part);
        else window.add(part);
      }
      signal?.throwIfAborted();
      if (!this.#isCancelled && !this.parts.some(({ type }) => type === "error"))
        checkFinished(this.parts.findLast((part) => part.type === "finish"));
    } finally {
      window.flush();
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
    if (last && "delta" in last && continuesDelta(last, part))
      this.parts[this.parts.length - 1] = { ...last, delta: last.delta + part.delta };
    else this.parts.push(part);
  }

  /** Makes part IDs unique. Otherwise the SDK would draw a new ID from the generator that also numbers approvals, and shift their IDs. */
  #send(part: Part): void {
    this.hasOutput ||= !metadataTypes.has(part.type);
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
