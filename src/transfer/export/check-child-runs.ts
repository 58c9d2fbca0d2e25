import type { Saver } from "../../checkpoint/saver.ts";
import { AgentmaticError } from "../../errors.ts";
import { systemPorts } from "../../ports.ts";
import { canRetry, submittedRunId } from "../../run/chain-links.ts";
import { eachDocument } from "../../run/store/document-scans-and-updates.ts";
import { readCurrentRun } from "../../waits/chain/read-chain.ts";
import { threadKeyPrefix } from "../../waits/children/child-documents.ts";
import { ChildLog } from "../../waits/children/child-log.ts";
import { pendingWaits } from "../../waits/pending-waits.ts";

/** Throws `FailedPrecondition` if the thread's unfinished step has children. They stay behind, so a copy would run them again. */
export async function checkNoChildrenInStep(saver: Saver, threadId: string): Promise<void> {
  const run = (await hasChildLog(saver, threadId)) && (await readCurrentRun(saver, threadId));
  if (!run || run.state.status === "succeeded" || canRetry(run.state.status)) return;
  const runId = submittedRunId(run.spec);
  const head = await saver.get(threadId, "");
  const { state } = await ChildLog.read(saver, { threadId, runId }, systemPorts);
  const hasStarted = state.children.some(({ start }) => start.atMs >= (head?.checkpoint.atMs ?? 0));
  if (!hasStarted && !pendingWaits(head).some(({ wait }) => wait.kind === "child")) return;
  const text = `Thread ${threadId} is in a step with child runs, which a copy would run again. Let the step finish, or cancel run ${runId}.`;
  throw new AgentmaticError("FailedPrecondition", text);
}

async function hasChildLog(saver: Saver, threadId: string): Promise<boolean> {
  for await (const _ of eachDocument(saver, threadKeyPrefix(threadId), { strict: false, omitValues: true }))
    return true;
  return false;
}
