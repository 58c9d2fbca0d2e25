import { type ErrorValue, invalid } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { tenantOf } from "../../../run/owner.ts";
import type { RunRecord, RunSpec, RunStatus } from "../../../run/run-record.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { ChildLog } from "./child-log.ts";
import type { ChildExtras } from "./child-log-entries.ts";
import type { Child, ChildLogState } from "./child-log-state.ts";

export type ChildProgress = keyof ChildLogState["counts"];

export interface ChildrenQuery {
  /** The last position of the previous page. */
  readonly after?: number | undefined;
  /** Lists the calls of `ctx.submit` in place of the children. */
  readonly submitted?: boolean | undefined;
  readonly limit: number;
  /** Default: all. */
  readonly statuses?: readonly ChildProgress[] | undefined;
}

export interface ListedChild {
  /** Empty for a submission that has not been accepted. */
  readonly runId: string;
  readonly graph: string;
  readonly detached: boolean;
  /** `pending` until the child is admitted, and `accepted` for a submitted run that no longer exists. */
  readonly status: RunStatus | "pending" | "accepted";
  /** Set only for a submission. */
  readonly tenant?: string;
  /** Absent before the child's admission and after its expiry. */
  readonly run?: RunRecord;
  /** Why a child without a run has ended. */
  readonly error?: ErrorValue;
  readonly childCount: number;
}

export interface ListedChildren {
  readonly counts: Readonly<Record<ChildProgress | "total", number>>;
  readonly children: readonly ListedChild[];
  /** The position in the log of each of them. */
  readonly positions: readonly number[];
  readonly hasMore: boolean;
}

/** Lists the children of a run in the order of their start. The caller must check residency first. */
export async function listChildren(
  saver: Saver,
  parent: RunSpec,
  { after = -1, submitted = false, limit, statuses }: ChildrenQuery,
  ports: Ports,
): Promise<ListedChildren> {
  const log = await ChildLog.open(saver, { threadId: parent.threadId, runId: parent.runId }, ports);
  if (after >= log.state.children.length) throw invalid("after", "must be the `next` cursor of an earlier page");
  const all = log.state.children.filter((child) => isSubmission(child) === submitted && !child.start.isCancellation);
  const counts = { total: all.length, unfinished: 0, succeeded: 0, failed: 0, cancelled: 0 };
  for (const { end } of all) counts[end?.status ?? "unfinished"]++;
  const matching = all
    .filter(({ index }) => index > after)
    .filter(({ end }) => !statuses?.length || statuses.includes(end?.status ?? "unfinished"));
  const describe = submitted ? describeSubmission : describeChild;
  const page = matching.slice(0, limit);
  const children = await Promise.all(page.map((child) => describe(saver, log, child, ports)));
  return { counts, children, positions: page.map(({ index }) => index), hasMore: matching.length > limit };
}

/** Lists the runs that an event's `cancelOn` rules have cancelled. A position is an index in that list. */
export async function listCancelledRuns(
  saver: Saver,
  { threadId, runId }: RunSpec,
  { after = -1, limit }: ChildrenQuery,
  ports: Ports,
): Promise<ListedChildren> {
  const log = await ChildLog.open(saver, { threadId, runId }, ports);
  const all: Pick<ListedChild, "runId" | "graph">[] = [];
  for (const { start, end } of log.state.children) {
    if (!start.isCancellation || end?.status !== "succeeded") continue;
    const { __end__: runIds } = await log.readPayload<{ readonly __end__: readonly string[] }>(end.result);
    all.push(...runIds.map((id) => ({ runId: id, graph: start.graph })));
  }
  const page = all.slice(after + 1, after + 1 + limit);
  const children = page.map(async (fields): Promise<ListedChild> => {
    const run = await saver.getRun(fields.runId);
    return { ...fields, detached: true, childCount: 0, status: run?.state.status ?? "accepted", ...(run && { run }) };
  });
  return {
    counts: { total: all.length, unfinished: 0, succeeded: 0, failed: 0, cancelled: all.length },
    children: await Promise.all(children),
    positions: page.map((_, index) => after + 1 + index),
    hasMore: after + 1 + limit < all.length,
  };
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
  return { ...fields, status: run.state.status, run, childCount: await countChildren(saver, run.spec, ports) };
}

async function describeSubmission(saver: Saver, log: ChildLog, child: Child, ports: Ports): Promise<ListedChild> {
  const { start, end } = child;
  const tenant = tenantOf((await log.readPayload<ChildExtras>(start.extras!)).submission!.owner);
  const fields = { runId: "", graph: start.graph, detached: true, childCount: 0, ...(tenant && { tenant }) };
  if (!end) return { ...fields, status: "pending" };
  if (end.status !== "succeeded")
    return { ...fields, status: end.status, error: await log.readPayload<ErrorValue>(end.result) };
  // If the submission has joined another run of its key, this is that run's ID.
  const { __end__: runId } = await log.readPayload<{ readonly __end__: string }>(end.result);
  const run = await saver.getRun(runId);
  if (!run) return { ...fields, runId, status: "accepted" };
  return { ...fields, runId, status: run.state.status, run, childCount: await countChildren(saver, run.spec, ports) };
}

async function countChildren(saver: Saver, { threadId, runId }: RunSpec, ports: Ports): Promise<number> {
  const { state } = await ChildLog.read(saver, { threadId, runId }, ports);
  return state.children.filter((child) => !isSubmission(child)).length;
}

function isSubmission({ start }: Child): boolean {
  return Boolean(start.submissionId);
}
