/**
 * Batches supersteps of many threads into one script, which works only if one server holds them all. A sharding proxy
 * can look like a single server, but then the script is rejected or finds no tip, and writes nothing for those threads.
 * Batching therefore stays on until that happens.
 */

import { AgentmaticError } from "../../../src/errors.ts";
import type { WriteResult } from "../../../src/storage/checkpoint/saver.ts";
import { ScriptBatcher } from "../connection/script-batcher.ts";
import type { ScriptClient } from "../connection/script-client.ts";
import type { Reply } from "../connection/transport-interface.ts";

export const ok: WriteResult = { ok: true };

export function toFailedWrite(thrown: unknown): WriteResult {
  return { ok: false, error: AgentmaticError.from(thrown) };
}

export class FastPathCommitter {
  readonly #client: ScriptClient;
  readonly #script: string;
  readonly #batcher: ScriptBatcher = new ScriptBatcher((args, keys, count) => this.#send(args, keys, count));
  #isBatching: boolean;

  /** `script` is one of the scripts in lua/fast-path-commits.ts. */
  constructor(client: ScriptClient, script: string) {
    this.#client = client;
    this.#script = script;
    this.#isBatching = client.transport.isOneServer === true;
  }

  /**
   * Tries the fast path, and calls `fallback` (which must not reject) if the script skips the commit. `onCommitted`
   * receives the script's reply.
   */
  commit(
    keys: readonly string[],
    args: readonly string[],
    fallback: () => Promise<WriteResult>,
    onCommitted?: (answer: string) => void,
  ): Promise<WriteResult> {
    const answer = this.#isBatching ? this.#batcher.add(args, keys) : this.#send(args, keys, 1).then(firstReply);
    return answer.then(
      (reply) => {
        if (reply === 0) return fallback();
        if (reply === -1) return this.#fallBackAndDetectSharding(fallback);
        onCommitted?.(String(reply));
        return ok;
      },
      (thrown: unknown) => {
        const error = AgentmaticError.from(thrown);
        if (error.code === "Unavailable" || error.details.redis === undefined) return toFailedWrite(error);
        // Another thread in the batch may have caused the error. `Internal` errors such as CROSSSLOT suggest a sharded
        // server.
        return error.code === "Internal" ? this.#fallBackAndDetectSharding(fallback) : fallback();
      },
    );
  }

  /**
   * Disables batching if the fallback succeeds, since the tip must then be on another shard. A false positive after a
   * lost reply only costs speed.
   */
  async #fallBackAndDetectSharding(fallback: () => Promise<WriteResult>): Promise<WriteResult> {
    const result = await fallback();
    if (result.ok) this.#isBatching = false;
    return result;
  }

  #send(args: readonly string[], keys: readonly string[], weight: number): Promise<Reply> {
    return this.#client.run(this.#script, keys, args, { trafficClass: "unordered", weight });
  }
}

function firstReply(answers: Reply): Reply {
  return (answers as readonly Reply[])[0]!;
}
