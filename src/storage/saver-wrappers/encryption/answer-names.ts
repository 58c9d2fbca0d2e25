/**
 * Encrypts the names in a run's note, which say who has answered it, and the failures of its former records. The rest of a run's
 * state holds no content but its error.
 */

import type { FormerRetry } from "../../../run/former-records.ts";
import { noteOf, type RunAnswer, type RunNote, type RunState } from "../../../run/run-record.ts";

type History = RunState["history"];
type Names = Omit<RunAnswer, "atMs"> & Pick<FormerRetry, "failure">;

/** Stores persist the history as opaque JSON, so its note can carry an extra field. */
interface StoredNote extends RunNote {
  /** The encrypted names of the latest answer and then those of the former records, followed by their failures, in base64. */
  readonly names?: string;
}

export function sealedNamesOf(state: Pick<RunState, "history">): string | undefined {
  return (noteOf(state) as StoredNote).names;
}

export async function sealNames(
  history: History,
  seal: (names: readonly Names[]) => Promise<string>,
): Promise<History> {
  const names: Names[] = [];
  const anonymous = mapAnswers(noteOf({ history }), ({ atMs, resumeId, ...own }) => {
    names.push(own);
    return { atMs, ...(resumeId !== undefined && { resumeId }) };
  });
  const note = mapRetries(anonymous, ({ failure, ...record }) => {
    names.push(failure === undefined ? {} : { failure });
    return record;
  });
  if (names.every((own) => Object.keys(own).length === 0)) return history;
  const stored: StoredNote = { ...note, names: await seal(names) };
  return history.with(0, stored as History[number]);
}

export async function openNames(
  history: History,
  open: (sealed: string) => Promise<readonly Names[]>,
): Promise<History> {
  const { names: sealed, ...note }: StoredNote = noteOf({ history });
  if (sealed === undefined) return history;
  const names = [...(await open(sealed))];
  const restore = <T extends object>(entry: T): T => ({ ...names.shift(), ...entry });
  return history.with(0, mapRetries(mapAnswers(note, restore), restore) as History[number]);
}

function mapRetries(note: RunNote, change: (record: FormerRetry) => FormerRetry): RunNote {
  const formerRecords = note.formerRecords?.map((record) => (record.retried ? change(record) : record));
  return { ...note, ...(formerRecords && { formerRecords }) };
}

function mapAnswers(
  note: RunNote,
  change: (answer: NonNullable<RunNote["answer"]>) => NonNullable<RunNote["answer"]>,
): RunNote {
  const withAnswer = <T extends Pick<RunNote, "answer">>(entry: T): T =>
    entry.answer ? { ...entry, answer: change(entry.answer) } : entry;
  return { ...withAnswer(note), ...(note.formerRecords && { formerRecords: note.formerRecords.map(withAnswer) }) };
}
