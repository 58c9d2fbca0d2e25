import { type ErrorValue, invalid } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import type { RunRecord, RunSpec, RunStatus } from "../../../run/run-record.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { ChildLog } from "./child-log.ts";
import type { Child, ChildLogState } from "./child-log-state.ts";

export type ChildProgress = keyof ChildLogState["counts"];

export interface ChildrenQuery {
  /** The ID of the last child of the previous page. */
  readonly after?: string | undefined;
  readonly limit: number;
  /** Default: all. */
  readonly statuses?: readonly ChildProgress[] | undefined;
}

export interface ListedChild {
  readonly runId: string;
  readonly graph: string;
  readonly detached: boolean;
  /** `pending` until the child is admitted. */
  readonly status: RunStatus | "pending";
  /** Absent before the child's admission and after its expiry. */
  readonly run?: RunRecord;
  /** Why a child without a run has ended. */
  readonly error?: ErrorValue;
  readonly childCount: number;
}

export interface ListedChildren {
  readonly counts: Readonly<Record<ChildProgress | "total", number>>;
  readonly children: readonly ListedChild[];
  readonly next?: string;
}

/** Lists the children of a run in the order of their start. The caller must check residency first. */
export async function listChildren(
  saver: Saver,
  parent: RunSpec,
  { after, limit, statuses }: ChildrenQuery,
  ports: Ports,
): Promise<ListedChildren> {
  const log = await ChildLog.open(saver, { threadId: parent.threadId, runId: parent.runId }, ports);
  const last = after === undefined ? -1 : log.find(after)?.index;
  if (last === undefined) throw invalid("after", "must be the ID of one of the run's children");
  const all = log.state.children.filter(({ start }) => !start.submissionId);
  const counts = { total: all.length, unfinished: 0, succeeded: 0, failed: 0, cancelled: 0 };
  for (const { end } of all) counts[end?.status ?? "unfinished"]++;
  const matching = all
    .filter(({ index }) => index > last)
    .filter(({ end }) => !statuses?.length || statuses.includes(end?.status ?? "unfinished"));
  const children = await Promise.all(matching.slice(0, limit).map((child) => describeChild(saver, log, child, ports)));
  const next = matching.length > limit && children.at(-1)?.runId;
  return { counts, children, ...(next && { next }) };
}

async function describeChild(saver: Saver, log: ChildLog, child: Child, ports: Ports): Promise<ListedChild> {
  const { start, end } = child;
  const runId = log.idOf(child);
  const fields = { runId, graph: start.graph, detached: start.detached === true };
  const run = await saver.getRun(runId);
  if (!run?.spec.parent) {
    // The caller has checked only the parent's rule.
    const error =
      end && end.status !== "succeeded" && !end.residency && (await log.readPayload<ErrorValue>(end.result));
    return { ...fields, status: end?.status ?? "pending", childCount: 0, ...(error && { error }) };
  }
  const own = await ChildLog.read(saver, { threadId: runId, runId }, ports);
  return { ...fields, status: run.state.status, run, childCount: own.state.children.length };
}
