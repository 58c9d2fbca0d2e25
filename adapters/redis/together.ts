/** Calls of one script that come at the same moment go as one: most of what a short script costs is to begin it, on both ends. */
import type { Reply } from "./transport.ts";

/** Entries of one script, which holds up all others. */
export const togetherMax = 32;
/** A group ends with the entry whose arguments take it past so many characters. */
export const charsMax: number = 64 * 1024;

/** Given the keys and arguments of all entries in a row, it answers a list with an item for each. It rejects, and never throws. */
type Send = (args: readonly string[], keys: readonly string[], count: number) => Promise<Reply>;

class Group {
  readonly keys: string[] = [];
  readonly args: string[] = [];
  readonly answers: PromiseWithResolvers<Reply> = Promise.withResolvers();
  count = 0;
  chars = 0;
}

export class Together {
  readonly #send: Send;
  #open: Group | undefined;

  constructor(send: Send) {
    this.#send = send;
  }

  /** Entries are sent in the order of their calls. Rejects as `send` does. */
  add(args: readonly string[], keys: readonly string[] = []): Promise<Reply> {
    if (!this.#open) void Promise.resolve().then(() => this.#flush());
    this.#open ??= new Group();
    const group = this.#open;
    const at = group.count++;
    for (const key of keys) group.keys.push(key);
    for (const arg of args) {
      group.args.push(arg);
      group.chars += arg.length;
    }
    if (group.count === togetherMax || group.chars > charsMax) this.#flush();
    return group.answers.promise.then((answers) => (answers as readonly Reply[])[at]!);
  }

  #flush(): void {
    if (!this.#open) return;
    const { args, keys, count, answers } = this.#open;
    this.#open = undefined;
    this.#send(args, keys, count).then(answers.resolve, answers.reject);
  }
}
