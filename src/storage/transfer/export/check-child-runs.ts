import { AgentmaticError } from "../../../errors.ts";
import { systemPorts } from "../../../ports.ts";
import { canRetry } from "../../../run/classify-run-end.ts";
import { eachDocument, isUnreadable } from "../../../run/store/document-scans-and-updates.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { threadKeyPrefix } from "../../waits/children/child-documents.ts";
import { ChildLog } from "../../waits/children/child-log.ts";
import { pendingWaits } from "../../waits/pending-waits.ts";
import { readCurrentRun } from "../../waits/thread-runs/read-current-run.ts";

/** Throws `FailedPrecondition` if the thread's unfinished step has children. They stay behind, so a copy would run them again. */
export async function checkNoChildrenInStep(saver: Saver, threadId: string): Promise<void> {
  const runId = await findParentInStep(saver, threadId).catch((thrown: unknown) => {
    // Copying is how a thread is rescued from a damaged store.
    if (!isUnreadable(thrown)) throw thrown;
  });
  if (!runId) return;
  const text = `Run ${runId} of thread ${threadId} is in a step with child runs, which a copy would run again. Let the step finish first.`;
  throw new AgentmaticError("FailedPrecondition", text);
}

async function findParentInStep(saver: Saver, threadId: string): Promise<string | undefined> {
  const run = (await hasChildLog(saver, threadId)) && (await readCurrentRun(saver, threadId));
  if (!run || run.state.status === "succeeded" || canRetry(run.state.status)) return undefined;
  const runId = run.spec.runId;
  const head = await saver.get(threadId, "");
  if (pendingWaits(head).some(({ wait }) => wait.kind === "child")) return runId;
  const { state } = await ChildLog.read(saver, { threadId, runId }, systemPorts);
  return state.children.some(({ start }) => start.checkpointId === head?.checkpoint.checkpointId) ? runId : undefined;
}

async function hasChildLog(saver: Saver, threadId: string): Promise<boolean> {
  for await (const _ of eachDocument(saver, threadKeyPrefix(threadId), { strict: false, omitValues: true }))
    return true;
  return false;
}
