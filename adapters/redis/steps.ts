/**
 * Supersteps of many threads in one script, where one server has them all. Whether it has cannot be asked: a proxy may look like a
 * plain server. But where it has not, the script is refused or finds no tip, and writes nothing of those threads. So it is tried
 * until that happens (docs/decisions/0031).
 */
import type { WriteResult } from "../../src/checkpoint/saver.ts";
import { AgentmaticError } from "../../src/errors.ts";
import type { Client } from "./client.ts";
import { Together } from "./together.ts";
import type { Reply } from "./transport.ts";

export const ok: WriteResult = { ok: true };

export function failed(thrown: unknown): WriteResult {
  return { ok: false, error: AgentmaticError.from(thrown) };
}

export class Steps {
  readonly #client: Client;
  readonly #script: string;
  readonly #together: Together = new Together((args, keys, count) => this.#send(args, keys, count));
  #joins: boolean;

  /** `script`: one of plain.ts. */
  constructor(client: Client, script: string) {
    this.#client = client;
    this.#script = script;
    this.#joins = client.transport.isOneServer === true;
  }

  /** `whole` commits what this script does not take, and says why not. Neither rejects. `onTaken` is given the script's answer. */
  take(
    keys: readonly string[],
    args: readonly string[],
    whole: () => Promise<WriteResult>,
    onTaken?: (answer: string) => void,
  ): Promise<WriteResult> {
    const answer = this.#joins ? this.#together.add(args, keys) : this.#send(args, keys, 1).then(only);
    return answer.then(
      (told) => {
        if (told === 0) return whole();
        if (told === -1) return this.#elsewhere(whole);
        onTaken?.(String(told));
        return ok;
      },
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

  #send(args: readonly string[], keys: readonly string[], weight: number): Promise<Reply> {
    return this.#client.run(this.#script, keys, args, { lane: "unordered", weight });
  }
}

function only(answers: Reply): Reply {
  return (answers as readonly Reply[])[0]!;
}
