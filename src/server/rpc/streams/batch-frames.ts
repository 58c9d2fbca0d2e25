/**
 * Batches the frames of one event-loop turn into one message, because sending a message costs as much as a trivial run.
 */

/** A batch is full at this many frames or bytes. */
const maxFrames = 256;
const maxBytes = 256 * 1024;

/** Yields to the event loop, and resolves after pending I/O has been handled. */
export type EventLoopYield = () => Promise<void>;

const done: IteratorReturnResult<undefined> = { done: true, value: undefined };

/**
 * Groups frames into batches. It reads at most one batch ahead, which preserves backpressure. It is not a generator,
 * because closing a generator waits for its pending read.
 */
export function batchFrames<Frame>(
  source: AsyncIterable<Frame>,
  bytesOf: (frame: Frame) => number,
  turn: EventLoopYield = () => Promise.resolve(),
): AsyncIterable<readonly Frame[]> {
  return { [Symbol.asyncIterator]: () => new FrameBatcher(source[Symbol.asyncIterator](), bytesOf, turn) };
}

class FrameBatcher<Frame> implements AsyncIterator<readonly Frame[], undefined> {
  readonly #source: AsyncIterator<Frame>;
  readonly #bytesOf: (frame: Frame) => number;
  readonly #turn: EventLoopYield;
  #frames: Frame[] = [];
  #bytes = 0;
  /** True if the last batch had one frame. Traffic is then light, so the next frame is sent without waiting. */
  #lastWasSingle = false;
  #ended = false;
  #failure: { readonly thrown: unknown } | undefined;
  /** These wake the consumer when a frame arrives, and the producer when the batch has room. */
  #onFrame: (() => void) | undefined;
  #onRoom: (() => void) | undefined;

  constructor(source: AsyncIterator<Frame>, bytesOf: (frame: Frame) => number, turn: EventLoopYield) {
    this.#source = source;
    this.#bytesOf = bytesOf;
    this.#turn = turn;
    void this.#fill();
  }

  async next(): Promise<IteratorResult<readonly Frame[], undefined>> {
    if (this.#frames.length === 0 && !this.#ended) {
      await new Promise<void>((resolve) => {
        this.#onFrame = resolve;
      });
    }
    if (!this.#lastWasSingle && !this.#isFull && !this.#ended) await this.#turn();
    if (this.#frames.length > 0) {
      const value = this.#frames;
      this.#lastWasSingle = value.length === 1;
      this.#frames = [];
      this.#bytes = 0;
      this.#onRoom?.();
      return { done: false, value };
    }
    const failure = this.#failure;
    this.#failure = undefined;
    if (failure) throw failure.thrown;
    return done;
  }

  async return(): Promise<IteratorResult<readonly Frame[], undefined>> {
    this.#end();
    this.#frames = [];
    this.#onRoom?.();
    this.#source.return?.().then(undefined, () => {});
    return done;
  }

  get #isFull(): boolean {
    return this.#frames.length >= maxFrames || this.#bytes >= maxBytes;
  }

  async #fill(): Promise<void> {
    try {
      for (let next = await this.#source.next(); !next.done && !this.#ended; next = await this.#source.next()) {
        const bytes = this.#bytesOf(next.value);
        // A large frame gets its own batch, so that the message stays within the size limit.
        if (this.#isFull || (this.#frames.length > 0 && this.#bytes + bytes > maxBytes)) await this.#waitForRoom();
        this.#frames.push(next.value);
        this.#bytes += bytes;
        this.#onFrame?.();
      }
    } catch (thrown) {
      this.#failure = { thrown };
    }
    this.#end();
  }

  #waitForRoom(): Promise<void> {
    return new Promise((resolve) => {
      this.#onRoom = resolve;
    });
  }

  #end(): void {
    this.#ended = true;
    this.#onFrame?.();
  }
}
