import { isHaltedRun } from "../../../run/errors/halting-refusals.ts";
import type { RunStore } from "../../../run/store/run-store-interface.ts";
import { pendingInterrupts } from "../../checkpoint/format/decode-stored-interrupts.ts";
import type { StoredCheckpoint } from "../../checkpoint/saver.ts";
import { closesQuestions } from "../chain/answer-binding.ts";
import { readPreviousRun } from "../chain/read-chain.ts";
import type { WaitInterrupt } from "../pending-waits.ts";

/**
 * Returns the open question or the halted replay of a key's current run, as a wait for an answer. The next run of a key is no reply
 * to the one before, and must not discard its work.
 */
export async function readUnfinishedKeyedRun(
  store: RunStore,
  threadId: string,
  head: StoredCheckpoint | undefined,
): Promise<WaitInterrupt | undefined> {
  if (!head?.writes.length) return undefined;
  const previous = await readPreviousRun(store, threadId);
  if (!previous) return undefined;
  const { runId: owner, graph } = previous.spec;
  const wait = { kind: "deadline" } as const;
  if (isHaltedRun(previous)) return { id: owner, node: graph.name, value: null, wait, owner };
  const [question] =
    previous.state.status === "interrupted" && !closesQuestions(previous) ? pendingInterrupts(head) : [];
  return question && { id: question.id, node: graph.name, value: question.value, wait, owner };
}
