/** The records of the named apps on a store. They show which runs wait for an app that has stopped, perhaps because it was renamed. */

import type { Ports } from "../../ports.ts";
import type { RunView } from "../../run/api/runs-api.ts";
import { isEnding, type RunRecord } from "../../run/run-record.ts";
import { zoneStores } from "../../run/store/document-index.ts";
import { DocumentCollection } from "../../scheduler/documents/document-collection.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { listRuns } from "./operations/list-runs.ts";
import { runView } from "./response-views.ts";

export interface AppRecord {
  readonly name: string;
  /** Absent before release 0.8. */
  readonly formerNames?: readonly string[];
  /** The version of each graph, by name. */
  readonly graphs: Readonly<Record<string, string>>;
  readonly isClosed?: true;
  readonly renewedAtMs: number;
}

/** An app counts as stopped if it has not renewed its record for this long. */
const liveMs = 24_000;
/** How many unfinished runs of a graph are read to find one of a stopped app. */
const sampledRuns = 200;

export function openAppRecords(saver: Saver, ports: Pick<Ports, "clock" | "ids">): DocumentCollection<AppRecord> {
  return new DocumentCollection(zoneStores(saver)[0]!, ports, "app");
}

export function isLive({ isClosed, renewedAtMs }: AppRecord, nowMs: number): boolean {
  return !isClosed && renewedAtMs >= nowMs - liveMs;
}

/** Returns the graphs of `app` that `successor` lists too, if `app` has stopped and no app has taken over its name. */
export function listAbandonedGraphs(
  app: AppRecord,
  successor: AppRecord,
  all: readonly AppRecord[],
  nowMs: number,
): string[] {
  const isTakenOver = [successor, ...all].some(({ formerNames }) => formerNames?.includes(app.name));
  if (app.name === successor.name || isLive(app, nowMs) || isTakenOver || successor.renewedAtMs < app.renewedAtMs)
    return [];
  return Object.keys(app.graphs).filter((graph) => Object.hasOwn(successor.graphs, graph));
}

export async function hasUnfinishedRun(saver: Saver, app: string, graphs: readonly string[]): Promise<boolean> {
  let isFound = false;
  const viewRun = async (run: RunRecord) => {
    isFound ||= run.spec.app === app;
    return runView(run);
  };
  for (const graph of graphs)
    if (!isFound)
      await listRuns(saver, { statuses: ["queued", "running", "interrupted"], graph, limit: sampledRuns }, { viewRun });
  return isFound;
}

export function describeStoppedApp(app: string): string {
  const name = JSON.stringify(app);
  return `The app ${name} has stopped, and only it continues its unfinished runs. Start it, or if it was renamed, add formerNames: [${name}] to createApp.`;
}

/** Explains in an unfinished run's view that its app has stopped, if another app lists the run's graph. */
export async function withStoppedApp(
  { saver, ports }: { readonly saver: Saver; readonly ports: Ports },
  { spec: { app: name, graph } }: RunRecord,
  view: RunView,
): Promise<RunView> {
  if (name === undefined || isEnding(view.status)) return view;
  // The explanation is optional: the run must stay readable when the records are not.
  const all = await openAppRecords(saver, ports)
    .values()
    .catch(() => []);
  const app = all.find((each) => each.name === name);
  const nowMs = ports.clock.wallMs();
  if (!app || !all.some((other) => listAbandonedGraphs(app, other, all, nowMs).includes(graph.name))) return view;
  const own = view.status === "interrupted" ? view.waiting : undefined;
  const message = [own?.message, describeStoppedApp(name)].filter(Boolean).join(" ");
  return { ...view, waiting: { reason: "no-worker", ...own, message } };
}
