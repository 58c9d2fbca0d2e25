/** Implements `ctx.recordUsage`. */

import { checkNames, invalid, type OptionNames } from "../../../errors.ts";
import { checkPrice, costOfTokens } from "../../../run/model-price.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import { genAi, genAiProviderName, usageAttributes } from "../../../run/telemetry/tracing/gen-ai-attributes.ts";
import { encodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import type { TaskWrites } from "../../../storage/checkpoint/saver.ts";
import type { UsageReport } from "../../graph/nodes/function-types.ts";
import type { StepCalls } from "../../scope/step-calls.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";
import { findCallTracker, listCallAccounts, readCallAccounts } from "./call-accounts.ts";

const reportNames: OptionNames<UsageReport> = { model: true, provider: true, usage: true, price: true };
const markPrefix = "__reported_";

/** The marks of each superstep: those that are stored, and those of this process. */
const marksByStep: WeakMap<StepCalls, Set<string>> = new WeakMap();
/** How often one execution of a function has made each report. */
const repeatsByAttempt: WeakMap<TaskAttempt, Map<string, number>> = new WeakMap();

export function recordUsage(attempt: TaskAttempt, report: UsageReport): Promise<void> {
  const tokens = readTokens(report);
  const { model, provider = "unknown", price } = report;
  // A function without durable calls has nothing to replay. If it runs again, it has really called the model again.
  const mark = attempt.callCount > 0 ? createMark(attempt, [model, tokens.input, tokens.output]) : undefined;
  const { scope, calls } = attempt.options;
  if (mark && marksOf(calls).has(mark.taskId)) return Promise.resolve();
  if (mark) marksOf(calls).add(mark.taskId);

  const spent = { calls: 1, inputTokens: tokens.input, outputTokens: tokens.output, cost: costOfTokens(tokens, price) };
  const names = { [genAi.provider]: genAiProviderName(provider), [genAi.requestModel]: model };
  const span = attempt.context.callSpan("model", names);
  span.set(usageAttributes(tokens, spent.cost));
  span.end();
  const accounts = listCallAccounts(attempt);
  for (const account of accounts) account.add(spent);
  findCallTracker(attempt)?.addCall?.(spent);

  // The next write takes the mark along with the attempt's usage, so a replay finds both or neither. A buffered journal reports its own failure.
  const { journal } = scope;
  if (mark && journal.persists && calls.step && !journal.saveWithNext?.([mark]))
    journal.save([mark]).catch(() => undefined);
  const check = async () => {
    for (const account of await readCallAccounts(attempt)) account.checkSpent(price);
  };
  const checked = attempt.watchRejection(check());
  // Code that does not await the promise is stopped by the next line, at the latest in its next report.
  checked.catch(() => undefined);
  for (const account of accounts) account.checkSpent(price);
  return checked;
}

/** Builds the pending write that tells a replay that this report has been counted. */
function createMark(attempt: TaskAttempt, content: readonly (string | number)[]): TaskWrites {
  const key = hashJson([attempt.taskId, ...content], 16);
  const repeats = repeatsByAttempt.get(attempt) ?? new Map<string, number>();
  repeatsByAttempt.set(attempt, repeats.set(key, (repeats.get(key) ?? 0) + 1));
  const taskId = `${markPrefix}${key}_${repeats.get(key)}__`;
  const { ns, checkpointId } = attempt.options.location;
  // Writes of kind `error` are looked up by task ID, so no other reader sees this one.
  return { ns, checkpointId, taskId, path: taskId, kind: "error", data: encodeValue(null) };
}

function marksOf(calls: StepCalls): Set<string> {
  if (!marksByStep.has(calls)) {
    const ids = calls.failureTracker.pendingWrites.map(({ taskId }) => taskId);
    marksByStep.set(calls, new Set(ids.filter((id) => id.startsWith(markPrefix))));
  }
  return marksByStep.get(calls)!;
}

function readTokens(
  report: UsageReport,
): Record<"input" | "output" | "cacheRead" | "cacheWrite" | "reasoning", number> {
  if (!isObject(report as unknown)) throw invalid("recordUsage", "needs an object with model and usage");
  checkNames("recordUsage: ", report, reportNames);
  const { model, provider = "unknown", usage, price } = report;
  for (const [name, value] of Object.entries({ model, provider }))
    if (typeof value !== "string" || value === "") throw invalid(`recordUsage: ${name}`, `must be the ${name}'s name`);
  if (!isObject(usage as unknown) || !("inputTokens" in usage))
    throw invalid(
      "recordUsage: usage",
      "must have inputTokens and outputTokens; copy your SDK's counts to these names",
    );
  checkPrice(price, "recordUsage: price");
  const count = (name: string, value: number | undefined): number => {
    if (Number.isSafeInteger(value ?? 0) && (value ?? 0) >= 0) return value ?? 0;
    throw invalid(`recordUsage: usage.${name}`, "must be a non-negative integer");
  };
  return {
    input: count("inputTokens", usage.inputTokens),
    output: count("outputTokens", usage.outputTokens),
    cacheRead: count("inputTokenDetails.cacheReadTokens", usage.inputTokenDetails?.cacheReadTokens),
    cacheWrite: count("inputTokenDetails.cacheWriteTokens", usage.inputTokenDetails?.cacheWriteTokens),
    reasoning: count("outputTokenDetails.reasoningTokens", usage.outputTokenDetails?.reasoningTokens),
  };
}
