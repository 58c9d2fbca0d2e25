/**
 * Limits the unacknowledged append messages to one follower, so that a slow follower is not flooded (dissertation
 * §10.2.1).
 */
export class InflightWindow {
  readonly #maxMessages: number;
  readonly #maxBytes: number;
  #sent: { readonly lastIndex: number; readonly bytes: number }[] = [];
  #bytes = 0;

  constructor(maxMessages: number, maxBytes: number) {
    this.#maxMessages = maxMessages;
    this.#maxBytes = maxBytes;
  }

  /** The last message may exceed the byte limit. Otherwise an oversized message could never be sent. */
  get full(): boolean {
    return this.#sent.length >= this.#maxMessages || this.#bytes >= this.#maxBytes;
  }

  add(lastIndex: number, bytes: number): void {
    this.#sent.push({ lastIndex, bytes });
    this.#bytes += bytes;
  }

  /** Frees all messages up to `index`, because acknowledgments are cumulative. */
  freeUpTo(index: number): void {
    let count = 0;
    for (const { lastIndex, bytes } of this.#sent) {
      if (lastIndex > index) break;
      this.#bytes -= bytes;
      count++;
    }
    if (count > 0) this.#sent.splice(0, count);
  }

  /** Frees the oldest slot, in case its acknowledgment was lost. */
  freeFirst(): void {
    const first = this.#sent[0];
    if (first) this.freeUpTo(first.lastIndex);
  }

  clear(): void {
    this.#sent = [];
    this.#bytes = 0;
  }
}
