/**
 * LangGraph has no durable waits, so its clients see a run together with its wake runs and retries as one run, which is
 * running while it waits. A resume is a run of its own, as it is in LangGraph.
 */
import type { InterruptView, RunView } from "../../../run/api/runs-api.ts";
import { baseRunId } from "../../../run/chain-links.ts";
import { isChildWaitId } from "../../../run/child-ids.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import { isTerminal } from "../../../run/run-record.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreNotFound } from "../request/api-errors.ts";

export const followWaits = { records: "waits" } as const;

/** Returns the ID under which clients know a run record. */
export function clientRunId({ runId }: Pick<RunView, "runId">): string {
  return baseRunId(runId);
}

/** Gives a run the status that its work has reached. */
export async function withLatestStatus({ runs }: ApiCall, run: RunView): Promise<RunView> {
  if (!isTerminal(run.status) || run.status === "succeeded") return run;
  const { runId, status, waiting } = (await runs.get(run.runId, followWaits).catch(ignoreNotFound)) ?? run;
  if (waiting?.reason === "thread") return { ...run, status: "queued" };
  // A child's question is the parent's too.
  if (waiting?.reason === "child" && (await runs.wait(runId, { output: false })).interrupts.some(isQuestion))
    return { ...run, status };
  const isWaiting = status === "queued" || (waiting && waiting.reason !== "deadline" && waiting.reason !== "answer");
  return { ...run, status: isWaiting ? "running" : status };
}

/** False for the interrupts of `ctx.sleep`, `ctx.waitForSignal` and child runs, which no client should offer to answer. */
export function isQuestion({ id, value }: InterruptView): boolean {
  const isNative = id.includes("!");
  if (!isNative || !isObject(value)) return true;
  if (value.type === "children" && isChildWaitId(id)) return false;
  return !["sleep:type,untilMs", "signal:type,name", "signal:type,name,untilMs"].includes(
    `${value.type}:${Object.keys(value)}`,
  );
}
