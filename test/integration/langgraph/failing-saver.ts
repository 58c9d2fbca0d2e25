import { AgentmaticError } from "../../../src/errors.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";

/**
 * `failed` rejects one write to the companion thread, `killed` rejects all further writes, and `drained` stops at a
 * superstep.
 */
export type Fault = "failed" | "killed" | "drained";

export function failingSaver(store: Saver, fault: Fault | undefined, shouldFail: () => boolean): Saver {
  const write = async <T>(threadId: string, call: () => T): Promise<Awaited<T>> => {
    const isAffected = fault === "killed" || threadId === "lg/t";
    // Neither code makes the store call itself retry.
    if (isAffected && shouldFail())
      throw new AgentmaticError(fault === "killed" ? "DataLoss" : "ThreadBusy", "injected");
    return await call();
  };
  return overrideMethods<Saver, Saver>(store, {
    claim: (request) => write(request.threadId, () => store.claim(request)),
    commit: (batch) => write(batch[0]!.fence.threadId, () => store.commit(batch)),
    putWrites: (batch) => write(batch[0]!.fence.threadId, () => store.putWrites(batch)),
  });
}
