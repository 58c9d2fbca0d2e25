/** Merges calls to one script made in the same tick, because per-call overhead dominates the cost of short scripts. */
import type { Reply } from "./transport-interface.ts";

/** Limits the calls per batch, because a script blocks the server. */
export const maxBatchSize = 32;
/** A batch is sent as soon as its arguments exceed this many characters. */
export const maxBatchChars: number = 64 * 1024;

/** Sends the concatenated keys and arguments and resolves with one reply per call. Must not throw synchronously. */
type Send = (args: readonly string[], keys: readonly string[], count: number) => Promise<Reply>;

class Batch {
  readonly keys: string[] = [];
  readonly args: string[] = [];
  readonly answers: PromiseWithResolvers<Reply> = Promise.withResolvers();
  count = 0;
  chars = 0;
}

export class ScriptBatcher {
  readonly #send: Send;
  #open: Batch | undefined;

  constructor(send: Send) {
    this.#send = send;
  }

  /** Adds a call to the current batch, preserving call order. Rejects if the batch fails. */
  add(args: readonly string[], keys: readonly string[] = []): Promise<Reply> {
    if (!this.#open) void Promise.resolve().then(() => this.#flush());
    this.#open ??= new Batch();
    const batch = this.#open;
    const at = batch.count++;
    for (const key of keys) batch.keys.push(key);
    for (const arg of args) {
      batch.args.push(arg);
      batch.chars += arg.length;
    }
    if (batch.count === maxBatchSize || batch.chars > maxBatchChars) this.#flush();
    return batch.answers.promise.then((answers) => (answers as readonly Reply[])[at]!);
  }

  #flush(): void {
    if (!this.#open) return;
    const { args, keys, count, answers } = this.#open;
    this.#open = undefined;
    this.#send(args, keys, count).then(answers.resolve, answers.reject);
  }
}
