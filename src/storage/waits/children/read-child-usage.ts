/** Finds out what a finished child and its descendants have spent on models. */

import { decodeModelUsage, sumSpending } from "../../../run/model-usage.ts";
import { noteOf } from "../../../run/run-record.ts";
import type { RunEnd } from "../../../run/worker-protocol-types.ts";
import { readProperty } from "../../../util/read-property.ts";
import { decodeChannelValues } from "../../checkpoint/format/decode-channel-values.ts";
import { checkpointQueryMax, type Saver } from "../../checkpoint/saver.ts";
import type { ChildHost } from "./child-host.ts";
import { ChildLog } from "./child-log.ts";
import type { ChildTry, ChildUsage } from "./child-log-entries.ts";
import { addChildUsage } from "./child-log-state.ts";

/** An agent's output has its usage. Finding the agents inside another graph takes reads, which are made only if it matters. */
export async function readChildUsage(
  { saver, ports }: ChildHost,
  log: ChildLog,
  { index }: ChildTry,
  end: RunEnd,
  output: unknown,
): Promise<ChildUsage | undefined> {
  const own = usageIn(output);
  const { limits, start } = log.state.children[index]!;
  const childId = log.idOf({ index });
  const isAccounted = limits.sharedBudget || start.isCountedByAgent;
  // A child that never paused has not waited for children of its own. A cancellation may end a first pause.
  if (!isAccounted && end.attempt === 1 && end.status !== "cancelled") return own;
  const parts = own ? [own] : isAccounted ? await readNestedAgents(saver, childId) : [];
  const { state } = await ChildLog.read(saver, { threadId: childId, runId: childId }, ports);
  for (const usage of state.uncountedUsage) parts.push(usage);
  const ofAgents = parts.length > 0 ? parts.reduce((sum, part) => addChildUsage(sum, part)) : undefined;
  // The record also has the calls that are in no agent's state, but only if a worker has executed the child.
  const run = isAccounted ? await saver.getRun(end.runId, { omitInput: true }) : undefined;
  const recorded = run && sumSpending([...decodeModelUsage(noteOf(run.state).modelUsage), state.usage]);
  return tokensOf(recorded) > tokensOf(ofAgents) ? recorded : ofAgents;
}

function tokensOf(usage: ChildUsage | undefined): number {
  return usage ? usage.inputTokens + usage.outputTokens : 0;
}

/** Only the outermost agents count, because their usage includes that of the agents which they called. */
async function readNestedAgents(saver: Saver, threadId: string): Promise<ChildUsage[]> {
  const found = new Map<string, ChildUsage>();
  for (let cursor = {}; ; ) {
    const page = await saver.namespaces({ threadId, afterSeq: 0, limit: checkpointQueryMax, ...cursor });
    for (const ns of page) {
      if ([...found.keys()].some((outer) => outer === "" || ns.startsWith(`${outer}|`))) continue;
      const stored = await saver.get(threadId, ns);
      const usage = stored && usageIn(decodeChannelValues(stored.checkpoint));
      if (usage) found.set(ns, usage);
    }
    if (page.length < checkpointQueryMax) return [...found.values()];
    cursor = { after: page.at(-1) };
  }
}

function usageIn(values: unknown): ChildUsage | undefined {
  const channel = readProperty(values, "usage");
  const { calls, inputTokens, outputTokens, cost } = (readProperty(channel, "total") ?? channel ?? {}) as ChildUsage;
  const usage = { calls, inputTokens, outputTokens, cost };
  return Object.values(usage).every(Number.isFinite) ? usage : undefined;
}
