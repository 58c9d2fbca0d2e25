/**
 * Supersteps of many threads in one script, where one server has them all. Whether it has cannot be asked: a proxy may look like a
 * plain server. But where it has not, the script is refused or finds no tip, and writes nothing of those threads. So it is tried
 * until that happens (docs/decisions/0031).
 */
import type { WriteResult } from "../../src/checkpoint/saver.ts";
import { AgentmaticError } from "../../src/errors.ts";
import type { Client } from "./client.ts";
import { steps } from "./tip.ts";
import { Together } from "./together.ts";
import type { Reply } from "./transport.ts";

export const ok: WriteResult = { ok: true };

export function failed(thrown: unknown): WriteResult {
  return { ok: false, error: AgentmaticError.from(thrown) };
}

export class Steps {
  readonly #client: Client;
  readonly #together: Together = new Together((args, keys) => this.#send(args, keys));
  #joins: boolean;

  constructor(client: Client) {
    this.#client = client;
    this.#joins = client.transport.isOneServer === true;
  }

  /** `whole` commits what this script does not take, and says why not. Neither rejects. */
  take(key: string, args: readonly string[], whole: () => Promise<WriteResult>): Promise<WriteResult> {
    const answer = this.#joins ? this.#together.add(args, key) : this.#send(args, [key]).then(only);
    return answer.then(
      (taken) => (taken === 1 ? ok : taken === 0 ? whole() : this.#elsewhere(whole)),
      (thrown: unknown) => {
        const error = AgentmaticError.from(thrown);
        if (error.code === "Unavailable" || error.details.redis === undefined) return failed(error);
        // A refusal may be for another thread of the script; `Internal` are those of its form, as CROSSSLOT.
        return error.code === "Internal" ? this.#elsewhere(whole) : whole();
      },
    );
  }

  /** A thread that takes a commit has a tip. Who takes it for a proxy where a lost answer was the cause only loses speed. */
  async #elsewhere(whole: () => Promise<WriteResult>): Promise<WriteResult> {
    const result = await whole();
    if (result.ok) this.#joins = false;
    return result;
  }

  #send(args: readonly string[], keys: readonly string[]): Promise<Reply> {
    return this.#client.run(steps, keys, args, { lane: "unordered", weight: keys.length });
  }
}

function only(answers: Reply): Reply {
  return (answers as readonly Reply[])[0]!;
}
