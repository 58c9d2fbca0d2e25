/**
 * The bounded queue of messages to one member. On overflow the oldest messages are dropped, which is safe because Raft
 * retransmits.
 */
import type { MemberId, Message } from "../../raft/types.ts";
import type { PeerLoad } from "../admin-api-types.ts";
import type { Hello, PeerFrame, SnapshotMessage } from "../peer-protocol-types.ts";

export interface OutboxOptions {
  /** Returns the load reports to attach to heartbeats and their responses. */
  loads(): ReadonlyMap<MemberId, PeerLoad>;
  /** Called when queued messages were dropped. */
  onDropped(): void;
  /** Called with true once the whole snapshot was sent, or with false if it was abandoned. */
  onSnapshot(sent: boolean): void;
}

const maxMessages = 4096;
const maxBytes = 32 * 1024 * 1024;
/** The target size of a message frame, and the size of a snapshot chunk. */
const frameBytes = 512 * 1024;
const noLoads: ReadonlyMap<MemberId, PeerLoad> = new Map();

export class Outbox {
  readonly #options: OutboxOptions;
  #messages: Message[] = [];
  #bytes = 0;
  #snapshot: { readonly message: SnapshotMessage; at: number } | undefined;
  /** Snapshot chunks alternate with message frames, so that neither starves the other. */
  #isChunkNext = false;
  #wake: (() => void) | undefined;

  constructor(options: OutboxOptions) {
    this.#options = options;
  }

  /** Queues a message. A non-urgent message is sent with the next urgent one. */
  push(message: Message, isUrgent: boolean): void {
    if (message.type === "snapshot") {
      if (this.#snapshot) this.#options.onSnapshot(false);
      this.#snapshot = { message, at: 0 };
    } else {
      this.#messages.push(message);
      this.#bytes += estimateBytes(message);
      this.#trim();
    }
    if (isUrgent) this.#wake?.();
  }

  /** Discards everything queued for a connection that was lost. */
  clear(): void {
    this.#messages = [];
    this.#bytes = 0;
    if (!this.#snapshot) return;
    this.#snapshot = undefined;
    this.#options.onSnapshot(false);
  }

  /**
   * Returns the frames for one connection. It is not a generator, because a generator's `return()` waits for the
   * pending `next()`.
   */
  frames(hello: Hello): AsyncIterable<PeerFrame> {
    let greeting: PeerFrame | undefined = { type: "hello", hello };
    let isClosed = false;
    const next = async (): Promise<IteratorResult<PeerFrame, undefined>> => {
      while (!isClosed) {
        const value = greeting ?? this.#nextFrame();
        greeting = undefined;
        if (value) return { done: false, value };
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
      }
      return { done: true, value: undefined };
    };
    const end = async (): Promise<IteratorResult<PeerFrame, undefined>> => {
      isClosed = true;
      this.#wake?.();
      return { done: true, value: undefined };
    };
    return { [Symbol.asyncIterator]: () => ({ next, return: end, throw: end }) };
  }

  #trim(): void {
    if (this.#messages.length <= maxMessages && this.#bytes <= maxBytes) return;
    const dropped = this.#messages.splice(0, Math.ceil(this.#messages.length / 2));
    for (const message of dropped) this.#bytes -= estimateBytes(message);
    this.#options.onDropped();
  }

  #nextFrame(): PeerFrame | undefined {
    if (this.#snapshot && (this.#isChunkNext || this.#messages.length === 0)) return this.#nextChunk(this.#snapshot);
    this.#isChunkNext = this.#snapshot !== undefined;
    if (this.#messages.length === 0) return undefined;
    let count = 0;
    let bytes = 0;
    while (count < this.#messages.length && bytes < frameBytes) bytes += estimateBytes(this.#messages[count++]!);
    this.#bytes -= bytes;
    const messages = this.#messages.splice(0, count);
    const hasHeartbeat = messages.some(({ type }) => type === "heartbeat" || type === "heartbeat-response");
    return { type: "messages", messages, loads: hasHeartbeat ? this.#options.loads() : noLoads };
  }

  #nextChunk(snapshot: { readonly message: SnapshotMessage; at: number }): PeerFrame {
    const { message, at } = snapshot;
    const { data } = message.snapshot;
    snapshot.at += frameBytes;
    this.#isChunkNext = false;
    const last = snapshot.at >= data.length;
    const part = { type: "part", data: data.subarray(at, snapshot.at), last } as const;
    if (last) {
      this.#snapshot = undefined;
      this.#options.onSnapshot(true);
    }
    if (at > 0) return part;
    return { ...part, message: { ...message, snapshot: { ...message.snapshot, data: new Uint8Array() } } };
  }
}

/** Estimates the encoded size of a message. Only entries contribute significantly. */
function estimateBytes(message: Message): number {
  if (message.type !== "append" && message.type !== "propose") return 32;
  return message.entries.reduce((sum, entry) => sum + 32 + (entry.type === "normal" ? entry.data.length : 0), 32);
}
