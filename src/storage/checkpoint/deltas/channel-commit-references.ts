/** Validates, encodes and resolves a checkpoint's references to the commits that hold its values and deltas. */
import { AgentmaticError, invalid } from "../../../errors.ts";
import type { ChangedValues } from "../codec/channel-values-blob.ts";
import { type EncodedValues, type NewCheckpoint, piecesMax } from "../saver.ts";

/** Returns `InvalidArgument` if a channel's delta references are inconsistent, or undefined if all are valid. */
export function validateDeltas(checkpoint: NewCheckpoint, seq: number): AgentmaticError | undefined {
  if (!checkpoint.deltas && !checkpoint.changes) return undefined;
  const { values, versions, deltas = {}, changes = {} } = checkpoint;
  for (const [channel, seqs] of Object.entries(deltas)) {
    const field = `deltas.${channel}`;
    const version = Object.hasOwn(versions, channel) ? versions[channel]! : 0;
    if (seqs.length === 0 || seqs.length > piecesMax)
      return invalid(field, `must reference 1 to ${piecesMax} commits, got ${seqs.length}`);
    for (let index = 0; index < seqs.length; index++) {
      const at = seqs[index]!;
      const after = index === 0 ? version : seqs[index - 1]!;
      if (!Number.isSafeInteger(at) || at <= after || at > seq)
        return invalid(field, "must reference commits in ascending order, from after the full value up to this commit");
    }
    if (seqs.at(-1) === seq && !Object.hasOwn(changes, channel))
      return invalid(field, "references this commit, but `changes` has no delta for the channel");
  }
  for (const channel of Object.keys(changes)) {
    if (Object.hasOwn(values, channel))
      return invalid(`changes.${channel}`, "a commit cannot write both a delta and a full value for one channel");
    const seqs = Object.hasOwn(deltas, channel) ? deltas[channel]! : [];
    if (seqs.at(-1) !== seq)
      return invalid(`changes.${channel}`, "the channel's `deltas` list must end with this commit");
  }
  return undefined;
}

/**
 * Sequence numbers with consecutive ones collapsed into ranges. A list that grows at every step references hundreds of
 * commits.
 */
export type SeqRanges = readonly (number | readonly [first: number, last: number])[];

export function toSeqRanges(seqs: readonly number[]): SeqRanges {
  const ranges: (number | readonly [number, number])[] = [];
  for (let index = 0; index < seqs.length; ) {
    const first = seqs[index]!;
    let last = first;
    for (index++; index < seqs.length && seqs[index] === last + 1; index++) last++;
    ranges.push(last === first ? first : [first, last]);
  }
  return ranges;
}

/** Throws `DataLoss` if a range exceeds the delta limit. */
export function fromSeqRanges(ranges: SeqRanges): readonly number[] {
  const seqs: number[] = [];
  for (const range of ranges) {
    const [first, last] = typeof range === "number" ? [range, range] : range;
    if (!(last - first < piecesMax))
      throw new AgentmaticError("DataLoss", `Corrupt checkpoint: a channel references more than ${piecesMax} deltas.`);
    for (let seq = first; seq <= last; seq++) seqs.push(seq);
  }
  return seqs;
}

/** Builds the `versions` column: the versions alone (the first format), or a pair of versions and delta ranges. */
export function versionsJson({ versions, deltas }: Pick<NewCheckpoint, "versions" | "deltas">): unknown {
  if (!deltas) return versions;
  return [versions, Object.fromEntries(Object.entries(deltas).map(([channel, seqs]) => [channel, toSeqRanges(seqs)]))];
}

export interface Versions {
  readonly versions: Readonly<Record<string, number>>;
  readonly deltas?: Readonly<Record<string, readonly number[]>>;
}

export function readVersions(json: unknown): Versions {
  if (!Array.isArray(json)) return { versions: json as Versions["versions"] };
  const ranges = Object.entries(json[1] as Readonly<Record<string, SeqRanges>>);
  const deltas = Object.fromEntries(ranges.map(([channel, list]) => [channel, fromSeqRanges(list)]));
  return { versions: json[0] as Versions["versions"], deltas };
}

/** Returns the sequence numbers of all commits that hold a checkpoint's values and deltas. */
export function referencedCommits({ versions, deltas }: Versions): Set<number> {
  const sources = new Set(Object.values(versions));
  if (deltas) for (const seqs of Object.values(deltas)) for (const seq of seqs) sources.add(seq);
  return sources;
}

/** Collects a checkpoint's values and deltas from the commits that wrote them. Throws `DataLoss` if one is missing. */
export function collectChannelData(
  threadId: string,
  { versions, deltas = {} }: Versions,
  commit: (seq: number) => ChangedValues | undefined,
): { readonly values: EncodedValues; readonly pieces: Readonly<Record<string, readonly Uint8Array[]>> } {
  const part = (seq: number, channel: string, kind: "values" | "changes"): Uint8Array => {
    const from = commit(seq)?.[kind];
    if (from && Object.hasOwn(from, channel)) return from[channel]!;
    const what = kind === "values" ? "" : "a delta of ";
    throw new AgentmaticError(
      "DataLoss",
      `Thread ${threadId} is corrupt: ${what}channel ${channel} of commit ${seq} is missing.`,
    );
  };
  // Avoid property assignment, because a channel may be named `__proto__`.
  const values = Object.entries(versions).map(([channel, seq]) => [channel, part(seq, channel, "values")] as const);
  const pieces = Object.entries(deltas).map(
    ([channel, seqs]) => [channel, seqs.map((seq) => part(seq, channel, "changes"))] as const,
  );
  return { values: Object.fromEntries(values), pieces: Object.fromEntries(pieces) };
}
