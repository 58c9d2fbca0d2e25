import { invalid } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import {
  type ChildrenPage,
  type ChildView,
  childOutcomes,
  type ListChildrenRequest,
} from "../../../run/api/child-runs-api.ts";
import { createPageBudget } from "../../../run/api/page-budget.ts";
import type { TimelineAttempt } from "../../../run/api/timeline-and-graph-api.ts";
import { checkBoolean, checkCount, checkOneOf } from "../../../run/request/field-validators.ts";
import type { RunRecord, RunSpec } from "../../../run/run-record.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { type ListedChild, listCancelledRuns, listChildren } from "../../../storage/waits/children/list-children.ts";
import type { RunReader } from "../run-reader.ts";
import { readLastAttempt } from "./read-timeline.ts";

interface Options {
  readonly saver: Saver;
  readonly ports: Ports;
  readonly reader: RunReader;
  /** A child's residency rule may be narrower than its parent's. */
  readonly mayRead: (record: RunRecord) => Promise<boolean>;
}

const defaultLimit = 50;
/** Each child takes several reads. */
const maxLimit = 200;

/** The caller must have checked the parent's residency rule. */
export async function listChildViews(
  options: Options,
  parent: RunSpec,
  { submitted = false, cancelled = false, statuses = [], after, limit = defaultLimit }: ListChildrenRequest,
): Promise<ChildrenPage> {
  const { saver, ports } = options;
  checkCount("limit", limit, 1, maxLimit);
  checkBoolean("submitted", submitted);
  checkBoolean("cancelled", cancelled);
  if (submitted && cancelled) throw invalid("cancelled", "cannot be combined with submitted");
  if (!Array.isArray(statuses)) throw invalid("statuses", "must be a list");
  for (const status of statuses) checkOneOf("statuses", status, childOutcomes);
  if (after && !/^\d+$/.test(after)) throw invalid("after", "must be the `next` cursor of an earlier page");
  const { counts, children, positions, hasMore } = await (cancelled ? listCancelledRuns : listChildren)(
    saver,
    parent,
    { submitted, statuses, limit, after: after ? Number(after) : undefined },
    ports,
  );
  const views = await Promise.all(children.map((child) => viewChild(options, child)));
  const workers = await locateWorkers(
    saver,
    children.flatMap(({ run }, index) => (run && views[index]!.run ? run : [])),
  );
  const located = views.map((view) => {
    const worker = workers.get(view.run?.workerId);
    return worker ? { ...view, workerName: worker.workerName, region: worker.region } : view;
  });
  const count = located.findIndex(createPageBudget()) + 1 || located.length;
  const next = (hasMore || count < located.length) && { next: String(positions[count - 1]) };
  return { counts, children: located.slice(0, count), ...next };
}

async function viewChild({ mayRead, reader }: Options, child: ListedChild): Promise<ChildView> {
  const { run, error, ...view } = child;
  if (view.status === "accepted") return { ...view, problem: "It has expired or been deleted." };
  if (!run) return { ...view, ...(error && { problem: error.message }) };
  if (!(await mayRead(run)))
    return { ...view, childCount: 0, problem: "Details are only available inside its regions." };
  const shown = await reader.viewRun(run);
  return { ...view, status: shown.status, run: shown };
}

/** Reads one timeline for each worker. Unlike the fleet, timelines also know the workers that have left. */
async function locateWorkers(
  saver: Saver,
  runs: readonly RunRecord[],
): Promise<Map<string | undefined, TimelineAttempt>> {
  const workers = new Map<string | undefined, TimelineAttempt>();
  for (const run of runs) {
    if (!run.state.owner || workers.has(run.state.owner)) continue;
    const attempt = await readLastAttempt(saver, run).catch(() => undefined);
    if (attempt) workers.set(attempt.workerId, attempt);
  }
  return workers;
}
