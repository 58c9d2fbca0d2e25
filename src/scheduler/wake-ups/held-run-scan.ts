import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { backgroundPorts } from "../../ports.ts";
import { type BackgroundJob, jobIntervalsMs, virtualPollIntervalMs } from "../../run/background-job.ts";
import { Poller } from "../../util/concurrency/poller.ts";

/** Returns the job that starts a held run if the run ahead of it ended where no coordinator saw it, or just before a crash (P15). */
export function createHeldRunScan(
  coordinator: CoordinatorCore,
  ownsThread: (threadId: string) => boolean = () => true,
): BackgroundJob {
  const { ports } = coordinator;
  const poller = new Poller({
    ports: backgroundPorts(ports),
    intervalMs: ports.timers.virtual ? virtualPollIntervalMs : jobIntervalsMs.heldRuns,
    subject: "held runs",
    async poll() {
      await coordinator.heldInput.scan(({ spec }) => ownsThread(spec.threadId));
    },
  });
  return { start: () => poller.start(), close: () => poller.close() };
}
