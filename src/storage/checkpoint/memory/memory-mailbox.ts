import type { Mail } from "../../../run/store/thread-claim-types.ts";
import { type ConsumedMessage, minRememberedKeys } from "../../../run/store/wait-store-interface.ts";

/** The messages of one thread in the memory saver. Bytes are copied on their way in and out. */
export class MemoryMailbox {
  /** How many messages the thread has ever stored. */
  count = 0;
  /** By key, oldest first. */
  readonly unconsumed: Map<string, Uint8Array> = new Map();
  /** The replies by key, in the order of consumption. */
  readonly consumed: Map<string, Uint8Array | undefined> = new Map();

  get bytes(): number {
    let bytes = 0;
    for (const data of this.unconsumed.values()) bytes += data.length;
    return bytes;
  }

  add(key: string, data: Uint8Array): void {
    this.count++;
    this.unconsumed.set(key, new Uint8Array(data));
  }

  consume({ key, reply }: ConsumedMessage): void {
    if (!this.unconsumed.delete(key)) return;
    this.consumed.set(key, reply && new Uint8Array(reply));
    if (this.consumed.size > minRememberedKeys) this.consumed.delete(this.consumed.keys().next().value!);
  }

  replace(key: string, data: Uint8Array | null): void {
    if (data && this.unconsumed.has(key)) this.unconsumed.set(key, new Uint8Array(data));
    if (data) return;
    this.consume({ key });
    if (this.consumed.has(key)) this.consumed.set(key, undefined);
  }

  read(): Mail {
    return { seen: this.count, messages: [...this.unconsumed].map(([key, data]) => ({ key, data: data.slice() })) };
  }
}
