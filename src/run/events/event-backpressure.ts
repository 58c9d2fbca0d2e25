/** Counts the bytes of unread events, so that a writer can apply backpressure. */
import { eventOverheadBytes, type RunEvent } from "./run-event.ts";

/** A writer pauses at the high watermark of unread bytes and resumes at the low one. */
export const backlogHighBytes: number = 4 * 1024 * 1024;
export const backlogLowBytes: number = 1024 * 1024;

export class EventBacklog {
  #bytes = 0;
  #room: PromiseWithResolvers<void> | undefined;

  get bytes(): number {
    return this.#bytes;
  }

  add(bytes: number): void {
    this.#bytes += bytes;
  }

  take(bytes: number): void {
    this.#bytes -= bytes;
    if (this.#bytes <= backlogLowBytes) this.clear();
  }

  /** Wakes waiting writers, because there is room again or the reader has left. */
  clear(): void {
    this.#room?.resolve();
    this.#room = undefined;
  }

  /** Returns a promise that resolves once there is room, or undefined if there is room now. */
  waitForCapacity(): Promise<void> | undefined {
    if (this.#bytes < backlogHighBytes) return undefined;
    this.#room ??= Promise.withResolvers();
    return this.#room.promise;
  }
}

export function eventBytes({ data, tokens }: RunEvent): number {
  return data.length + (tokens?.text.length ?? 0) + eventOverheadBytes;
}

/** Combines two optional waits into one. */
export function waitForBoth(a: Promise<void> | undefined, b: Promise<void> | undefined): Promise<void> | undefined {
  return a && b ? Promise.all([a, b]).then(() => undefined) : (a ?? b);
}
