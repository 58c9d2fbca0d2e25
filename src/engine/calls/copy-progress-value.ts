import { maxProgressBytes } from "../../run/events/progress-event.ts";
import { decodeValue, encodeJson } from "../../storage/checkpoint/codec/state-codec.ts";
import { toTaggedJson } from "../../storage/checkpoint/codec/to-tagged-json.ts";
import { replayOf } from "../replay/replay.ts";
import type { TaskAttempt } from "../scope/task-attempt.ts";
import { createRunLog } from "./run-log.ts";

/** The run attempts that have warned of a dropped value. Each warns only once, so that the warnings do not flood the run's log. */
const warnedRuns: WeakSet<object> = new WeakSet();

/**
 * Copies a value of `ctx.progress`, since its owner may change it before it is stored. Returns undefined if it is too large.
 *
 * @throws `StateNotSerializable`
 */
export function copyProgressValue(attempt: TaskAttempt, value: unknown): { readonly value: unknown } | undefined {
  const unlimited = Number.MAX_SAFE_INTEGER;
  const bytes = encodeJson(JSON.stringify(toTaggedJson(value, "progress", unlimited)), "progress", unlimited);
  if (bytes.length <= maxProgressBytes) return { value: decodeValue(bytes) };
  const run = attempt.options.scope.cancellation.root;
  const text = `Dropped a value of ctx.progress, because it has ${bytes.length} bytes and the limit is ${maxProgressBytes}`;
  if (!warnedRuns.has(run) && !replayOf(attempt.caller).isRepeating) {
    warnedRuns.add(run);
    createRunLog(attempt).warn(text);
  }
  return undefined;
}
