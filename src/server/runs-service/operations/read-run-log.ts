import { describeUnhandledSignals } from "../../../run/api/describe-unhandled-signals.ts";
import { type LogLine, maxLogChars, type RunLog } from "../../../run/api/run-log-api.ts";
import { isEnding, type RunRecord } from "../../../run/run-record.ts";
import { readLogLines, type StoredLogLine } from "../../../storage/checkpoint/format/stored-log-lines.ts";
import { findLogCheckpoint } from "../../../storage/checkpoint/read/find-log-checkpoint.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { readUnhandledSignals } from "../../../storage/waits/messages/unhandled-signals.ts";
import { removeQuotedValues } from "../../../util/secrets/remove-quoted-values.ts";

/** The caller must have checked the residency rules of the run and its thread. */
export async function readRunLog(saver: Saver, run: RunRecord, after: number): Promise<RunLog> {
  // The record was read first, so a log that has ended includes the lines of the last commit.
  const hasEnded = isEnding(run.state.status);
  const all = readLogLines(run.spec.runId, (await findLogCheckpoint(saver, run))?.writes ?? []);
  const cursor = all.at(-1)?.number ?? 0;
  // Pruning a waiting run's history starts its log again.
  const start = after > cursor ? 0 : after;
  const lines = all.filter(({ number }) => number > start).map(toView);
  const warnings = hasEnded ? await warnOfSignals(saver, run, cursor + 1) : [];
  return { lines: [...lines, ...warnings], dropped: cursor - start - lines.length, cursor, hasEnded };
}

/** Returns a warning about unhandled signals. It is not stored and does not move the cursor, because a retry may still consume them. */
async function warnOfSignals(saver: Saver, run: RunRecord, number: number): Promise<LogLine[]> {
  const { unhandledSignals } = await readUnhandledSignals(saver, run);
  if (!unhandledSignals) return [];
  const atMs = Math.max(...unhandledSignals.map(({ lastSentAtMs }) => lastSentAtMs));
  const message = describeUnhandledSignals(unhandledSignals).slice(0, maxLogChars);
  return [{ number, atMs, level: "warn", message, task: run.spec.graph.name, logKey: "", attempt: 1 }];
}

function toView({ fieldsJson, replayKey: _replayKey, ...line }: StoredLogLine): LogLine {
  return fieldsJson === undefined ? line : { ...line, fields: JSON.parse(fieldsJson, filterError) };
}

/**
 * Releases up to 0.8 stored the errors among a line's fields with their whole messages, as `NAME: MESSAGE`. Fields that were too long
 * are one string with the start of their JSON, in which line breaks are escaped.
 */
function filterError(_key: string, value: unknown): unknown {
  if (typeof value !== "string" || !/(?:^|")\w*error: /i.test(value)) return value;
  const text = value.endsWith("…") ? value.replaceAll("\\n", "\n") : value;
  const filtered = removeQuotedValues(text);
  return filtered === text ? value : filtered;
}
