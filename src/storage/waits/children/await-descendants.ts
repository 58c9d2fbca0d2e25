/** A cancellation reaches children through their parent's log, one level at a time. */

import { type Ports, sleep } from "../../../ports.ts";
import type { ParentRef, RunRecord } from "../../../run/run-record.ts";
import type { ZonedDocuments } from "../../../run/store/document-index.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { ChildLog } from "./child-log.ts";

const maxWaitMs = 10_000;
const checkIntervalMs = 50;

/**
 * Waits, within a limit, until the attached descendants of a cancelled run have ended. Its caller may exit next, and they
 * would work on until another process takes over. Never rejects, because the cancellation itself is stored.
 */
export async function awaitDescendants(saver: Saver, { spec, state }: RunRecord, ports: Ports): Promise<void> {
  if (state.status !== "cancelled" && !state.cancelRequested) return;
  const untilMs = ports.clock.monotonicMs() + maxWaitMs;
  const hasTime = () => ports.clock.monotonicMs() < untilMs;
  const parent = { threadId: spec.threadId, runId: spec.runId };
  await awaitChildren(saver, parent, ports, hasTime).catch(() => undefined);
}

/** Polls the logs of a parent's attached descendants while `mayWait` allows it. Resolves with whether all have ended. */
export async function awaitChildren(
  store: ZonedDocuments,
  parent: ParentRef,
  ports: Ports,
  mayWait: () => boolean,
): Promise<boolean> {
  const log = await ChildLog.open(store, parent, ports);
  const attached = () => log.state.children.filter(({ start }) => !start.detached);
  while (attached().some(({ end }) => !end)) {
    if (!mayWait()) return false;
    await sleep(ports.timers, checkIntervalMs);
    await log.refresh();
  }
  // A halted child is skipped, because its own children are not cancelled.
  for (const child of attached().filter(({ end }) => end?.status !== "succeeded" && end?.haltedAtMs === undefined)) {
    const id = log.idOf(child);
    if (!mayWait() || !(await awaitChildren(store, { threadId: id, runId: id }, ports, mayWait))) return false;
  }
  return true;
}
