import { systemPorts } from "../../ports.ts";
import { orTimeout } from "../../util/stream-keepalive.ts";

/** A chunk of the AI SDK's UI message stream, version 1. */
export interface UIChunk {
  readonly type: string;
  readonly [field: string]: unknown;
}

/** Above this size, an answer continues with whole messages only. */
const maxChars = 8 * 1024 * 1024;
const maxChunksPerWrite = 1_000;
/** `Bun.serve` closes a connection after 10 s of silence. */
const heartbeatIntervalMs = 5_000;

const encoder = new TextEncoder();
const headers = {
  "content-type": "text/event-stream",
  "cache-control": "no-store, no-transform",
  "x-vercel-ai-ui-message-stream": "v1",
  // Stops nginx from buffering the events.
  "x-accel-buffering": "no",
};

/** The server-sent events of one UI message. Each client reads at its own pace and never slows the run down. */
export class UIChunkLog {
  readonly #start: string;
  readonly #events: string[] = [];
  #chars = 0;
  #isClosed = false;
  #changed: PromiseWithResolvers<void> | undefined;

  constructor(messageId: string) {
    this.#start = formatEvent({ type: "start", messageId });
  }

  get length(): number {
    return this.#events.length;
  }

  get isFull(): boolean {
    return this.#chars > maxChars;
  }

  append(chunk: UIChunk): void {
    this.#push(formatEvent(chunk));
  }

  close(): void {
    this.#isClosed = true;
    this.#push("data: [DONE]\n\n");
  }

  /** Streams the chunks from position `from` on, until the log is closed. */
  toResponse(from: number): Response {
    let next = from;
    let isCancelled = false;
    const body = new ReadableStream<Uint8Array>({
      start: (controller) => controller.enqueue(encoder.encode(this.#start)),
      pull: async (controller) => {
        if (next === this.length) await this.#waitForChange();
        if (isCancelled) return;
        const events = this.#events.slice(next, next + maxChunksPerWrite);
        next += events.length;
        // A comment line keeps a quiet connection open.
        controller.enqueue(encoder.encode(events.join("") || ":\n\n"));
        if (this.#isClosed && next === this.length) controller.close();
      },
      cancel: () => {
        isCancelled = true;
      },
    });
    return new Response(body, { headers });
  }

  async #waitForChange(): Promise<void> {
    this.#changed ??= Promise.withResolvers();
    await orTimeout(this.#changed.promise, systemPorts.timers, heartbeatIntervalMs);
  }

  #push(event: string): void {
    this.#events.push(event);
    this.#chars += event.length;
    this.#changed?.resolve();
    this.#changed = undefined;
  }
}

function formatEvent(chunk: UIChunk): string {
  return `data: ${JSON.stringify(chunk)}\n\n`;
}
