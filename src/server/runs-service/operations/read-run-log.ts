import type { LogLine, RunLog } from "../../../run/api/run-log-api.ts";
import { submittedRunId } from "../../../run/chain-links.ts";
import { isTerminal, type RunRecord } from "../../../run/run-record.ts";
import { readLogLines, type StoredLogLine } from "../../../storage/checkpoint/format/stored-log-lines.ts";
import { findLogCheckpoint } from "../../../storage/checkpoint/read/find-log-checkpoint.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { readRunStanding, standingReader } from "../../../storage/waits/chain/run-standing.ts";

/** `records` are the run's, in order. The caller must have checked their residency rules and that of their thread. */
export async function readRunLog(saver: Saver, records: readonly RunRecord[], after: number): Promise<RunLog> {
  const last = records.at(-1)!;
  // The status is read first, so that a log that has ended includes the lines of the last commit.
  const { status, latest } = await readRunStanding(standingReader(saver), last);
  const hasEnded = isTerminal(status) && status !== "interrupted" && latest.ticket === last.ticket;
  const stored = await findLogCheckpoint(saver, records);
  const all = readLogLines(submittedRunId(last.spec), stored?.writes ?? []);
  const cursor = all.at(-1)?.number ?? 0;
  // Pruning a waiting run's history starts its log again.
  const start = after > cursor ? 0 : after;
  const lines = all.filter(({ number }) => number > start).map(toView);
  return { lines, dropped: cursor - start - lines.length, cursor, hasEnded };
}

function toView({ fieldsJson, replayKey: _replayKey, ...line }: StoredLogLine): LogLine {
  return fieldsJson === undefined ? line : { ...line, fields: JSON.parse(fieldsJson) };
}
