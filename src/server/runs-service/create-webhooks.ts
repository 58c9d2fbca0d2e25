import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import type { RunResult } from "../../run/api/runs-api.ts";
import type { RunRecord } from "../../run/run-record.ts";
import type { SpecSummary } from "../../run/run-summary.ts";
import type { WebhookSettings } from "../../scheduler/webhooks/webhook-settings.ts";
import { type WebhookNetwork, Webhooks } from "../../scheduler/webhooks/webhooks.ts";
import { loadRunResult } from "../../storage/checkpoint/read/load-run-result.ts";
import { onRunReplaced } from "../../storage/waits/thread-runs/end-reports.ts";
import { runResult } from "./response-views.ts";
import type { RunReader } from "./run-reader.ts";

/** Returns the job that delivers webhooks, which learns at once of the pauses and ends that this process sees. */
export function createWebhooks(
  coordinator: CoordinatorCore,
  reader: RunReader,
  settings: WebhookSettings,
  network: WebhookNetwork | undefined,
): Webhooks {
  const { saver, ports, enforcer, scope } = coordinator;
  const get = (runId: string) => saver.getRun(runId, { omitInput: true });
  const readResult = async (run: RunRecord): Promise<RunResult> => {
    const { spec, state } = run;
    const result = runResult(run, await loadRunResult(saver, spec.runId, spec.threadId, state), false);
    return { ...result, run: await reader.withUnhandledSignals(await reader.viewRun(run), run) };
  };
  const report = ({ runId, webhook }: SpecSummary) => webhook !== undefined && webhooks.onRunEnded(runId, webhook);
  const webhooks: Webhooks = new Webhooks({
    ...settings,
    scope,
    network,
    documents: saver,
    runs: { get, readResult },
    enforcer,
    ports,
    onClose: () => stopListening(),
  });
  const stopListening = onRunReplaced(saver, ({ spec }) => report(spec));
  coordinator.onEnded((_end, spec) => report(spec));
  coordinator.onWoken((run) => void webhooks.onWoken(run));
  return webhooks;
}
