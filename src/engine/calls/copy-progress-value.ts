import { maxProgressBytes } from "../../run/events/progress-event.ts";
import { encodeJson } from "../../storage/checkpoint/codec/state-codec.ts";
import { toTaggedJson } from "../../storage/checkpoint/codec/to-tagged-json.ts";
import type { ProgressValue } from "../journal/progress-recorder.ts";
import { replayOf } from "../replay/replay.ts";
import type { TaskAttempt } from "../scope/task-attempt.ts";
import { createRunLog } from "./run-log.ts";

/** The run attempts that have warned of a dropped value. Each warns only once, so that the warnings do not flood the run's log. */
const warnedRuns: WeakSet<object> = new WeakSet();

/**
 * Copies a value of `ctx.progress` by encoding it, since its owner may change it before it is stored. Returns undefined if it is too large.
 *
 * @throws `StateNotSerializable`
 */
export function copyProgressValue(attempt: TaskAttempt, value: unknown): ProgressValue | undefined {
  const unlimited = Number.MAX_SAFE_INTEGER;
  const json = JSON.stringify(toTaggedJson(value, "progress", unlimited));
  const bytes = encodeJson(json, "progress", unlimited);
  if (bytes.length <= maxProgressBytes) return { json, bytes };
  const run = attempt.options.scope.cancellation.root;
  const text = `Dropped a value of ctx.progress, because it has ${bytes.length} bytes and the limit is ${maxProgressBytes}`;
  if (!warnedRuns.has(run) && !replayOf(attempt.caller).isRepeating) {
    warnedRuns.add(run);
    createRunLog(attempt).warn(text);
  }
  return undefined;
}
