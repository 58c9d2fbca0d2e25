/**
 * Renumbers a thread's commits for an import, closing the gaps that pruning left.
 *
 * A pruned commit may still hold values or deltas that later checkpoints use. They are merged into a full value in the
 * first checkpoint that needs them. If that would make its commit too large, they go unchanged into value-only commits
 * before it.
 */

import { AgentmaticError } from "../../../errors.ts";
import { applyByteDeltas, areByteDeltas, isOpaqueValue } from "../../../util/byte-deltas.ts";
import { encodeValue } from "../../checkpoint/codec/state-codec.ts";
import { decodeChannel } from "../../checkpoint/format/decode-channel-values.ts";
import type { EncodedValues, NewCheckpoint, StoredCommit } from "../../checkpoint/saver.ts";
import { commitSize } from "./commit-size.ts";

/** The whole thread is held in memory until it is written, because any commit may refer to earlier values. */
export const maxThreadBytes: number = 1024 * 1024 * 1024;

/** Values of pruned commits are merged into a commit only while it stays within this size. */
const maxMergedCommitBytes = 8 * 1024 * 1024;

/**
 * The namespace of value-only commits. It names a parent checkpoint that never exists, so the next prune cleans them
 * up.
 */
export const valueOnlyNamespace = "agentmatic.import:pieces/0";

interface SourceRow {
  readonly values: EncodedValues;
  readonly changes: EncodedValues;
  /** For each channel, the new commit number under which these bytes are stored unchanged. */
  readonly targetSeqs: Map<string, number>;
}

interface MergedValue {
  /** The source commits that were merged into this value. */
  readonly seqs: readonly number[];
  readonly version: number;
}

/** The commits that hold a channel's full value and its subsequent deltas. */
interface DeltaChain {
  readonly channel: string;
  readonly seqs: readonly number[];
  readonly rows: readonly SourceRow[];
}

const noBytes = new Uint8Array(0);

export class CommitRenumberer {
  readonly #rows: Map<number, SourceRow> = new Map();
  /** The last value merged from source deltas, keyed by namespace and channel. */
  readonly #mergedValues: Map<string, MergedValue> = new Map();
  #bytes = 0;
  #nextSeq = 1;

  /**
   * Returns the renumbered checkpoint, preceded by any value-only commits that it needs. Returns nothing for a pruned
   * commit.
   *
   * @throws `DataLoss` if it refers to a missing commit, or `ResourceExhausted` if the thread is too large.
   */
  add({ seq, hollow, checkpoint, writes }: StoredCommit): readonly NewCheckpoint[] {
    const { values, changes = {} } = checkpoint;
    const bytes = commitSize(checkpoint, writes);
    this.#reserveBytes(bytes);
    const row: SourceRow = { values, changes, targetSeqs: new Map() };
    this.#rows.set(seq, row);
    if (hollow) return [];
    const chains = Object.entries(checkpoint.versions).map(([channel, version]) =>
      this.#resolveChain(checkpoint, channel, version),
    );
    const before = this.#buildValueCommits(checkpoint, chains, row, bytes);
    return [...before, this.#renumber(checkpoint, chains, row)];
  }

  #resolveChain({ deltas = {} }: NewCheckpoint, channel: string, version: number): DeltaChain {
    const seqs = [version, ...(Object.hasOwn(deltas, channel) ? deltas[channel]! : [])];
    const rows = seqs.map((seq) => this.#requireRow(seq, channel));
    for (const [index, source] of rows.entries()) readChainBytes(source, channel, index);
    return { channel, seqs, rows };
  }

  /** Builds value-only commits for the inherited values that would make this commit too large. */
  #buildValueCommits(
    checkpoint: NewCheckpoint,
    chains: readonly DeltaChain[],
    row: SourceRow,
    bytes: number,
  ): NewCheckpoint[] {
    const valueCommits: NewCheckpoint[] = [];
    let total = bytes;
    for (const chain of chains) {
      if (this.#findBase(checkpoint, chain, row)) continue;
      const { channel, rows } = chain;
      const size = rows.reduce((sum, source, index) => sum + readChainBytes(source, channel, index).length, 0);
      if (total + size <= maxMergedCommitBytes) {
        total += size;
        continue;
      }
      // Write everything from the first missing part onward, because deltas must stay in commit order.
      for (let index = rows.findIndex((source) => !source.targetSeqs.has(channel)); index < rows.length; index++) {
        if (rows[index] !== row) valueCommits.push(this.#buildValueCommit(checkpoint, chain, index));
      }
    }
    return valueCommits;
  }

  #buildValueCommit(
    { checkpointId, runId, step, atMs }: NewCheckpoint,
    { channel, rows }: DeltaChain,
    index: number,
  ): NewCheckpoint {
    const seq = this.#nextSeq++;
    rows[index]!.targetSeqs.set(channel, seq);
    const [version, ...deltas] = rows.slice(0, index + 1).map(({ targetSeqs }) => targetSeqs.get(channel)!);
    const byChannel = { [channel]: readChainBytes(rows[index]!, channel, index) };
    return {
      ns: valueOnlyNamespace,
      checkpointId: `${checkpointId}/${seq}`,
      parentId: null,
      runId,
      step,
      versions: { [channel]: version! },
      ...(index === 0 ? { values: byChannel } : { values: {}, deltas: { [channel]: deltas }, changes: byChannel }),
      body: noBytes,
      ...(atMs === undefined ? {} : { atMs }),
    };
  }

  #renumber(checkpoint: NewCheckpoint, chains: readonly DeltaChain[], row: SourceRow): NewCheckpoint {
    const versions: [string, number][] = [];
    const values: [string, Uint8Array][] = [];
    const changes: [string, Uint8Array][] = [];
    const lists: [string, readonly number[]][] = [];
    const target = this.#nextSeq++;
    for (const chain of chains) {
      const { channel, seqs, rows } = chain;
      const base = this.#findBase(checkpoint, chain, row);
      if (!base) {
        this.#mergedValues.set(channelKey(checkpoint, channel), { seqs, version: target });
        versions.push([channel, target]);
        values.push([channel, this.#mergeChain(chain)]);
        continue;
      }
      if (rows.at(-1) === row) {
        row.targetSeqs.set(channel, target);
        (rows.length === 1 ? values : changes).push([channel, readChainBytes(row, channel, rows.length - 1)]);
      }
      versions.push([channel, base.version ?? target]);
      if (base.pieces.length > 0) lists.push([channel, base.pieces.map(({ targetSeqs }) => targetSeqs.get(channel)!)]);
    }
    const { deltas: _deltas, changes: _changes, ...rest } = checkpoint;
    return {
      ...rest,
      versions: Object.fromEntries(versions),
      values: Object.fromEntries(values),
      ...(lists.length > 0 ? { deltas: Object.fromEntries(lists) } : {}),
      ...(changes.length > 0 ? { changes: Object.fromEntries(changes) } : {}),
    };
  }

  /**
   * Finds the channel's base value and deltas among the new commits, either unchanged or on top of the last merged
   * value. Returns undefined if a part is missing. An undefined `version` means that this checkpoint holds the base
   * value.
   */
  #findBase(
    checkpoint: NewCheckpoint,
    { channel, seqs, rows }: DeltaChain,
    row: SourceRow,
  ): { readonly version: number | undefined; readonly pieces: readonly SourceRow[] } | undefined {
    const isWritten = (source: SourceRow) => source === row || source.targetSeqs.has(channel);
    if (rows.every(isWritten)) return { version: rows[0]!.targetSeqs.get(channel), pieces: rows.slice(1) };
    const merged = this.#mergedValues.get(channelKey(checkpoint, channel));
    if (!merged?.seqs.every((seq, index) => seqs[index] === seq)) return undefined;
    const pieces = rows.slice(merged.seqs.length);
    return pieces.every(isWritten) ? { version: merged.version, pieces } : undefined;
  }

  #mergeChain({ channel, rows }: DeltaChain): Uint8Array {
    const [full, ...pieces] = rows.map((source, index) => readChainBytes(source, channel, index));
    if (pieces.length === 0) return full!;
    const merged =
      areByteDeltas(pieces) || isOpaqueValue(full!)
        ? applyByteDeltas(full!, pieces, channel)
        : encodeValue(decodeChannel(full!, pieces, channel), channel);
    this.#reserveBytes(merged.length);
    return merged;
  }

  #reserveBytes(bytes: number): void {
    this.#bytes += bytes;
    if (this.#bytes <= maxThreadBytes) return;
    throw new AgentmaticError(
      "ResourceExhausted",
      `The thread exceeds the import limit of ${maxThreadBytes} bytes. Prune it before exporting or copying it.`,
    );
  }

  #requireRow(seq: number, channel: string): SourceRow {
    const row = this.#rows.get(seq);
    if (row) return row;
    throw new AgentmaticError(
      "DataLoss",
      `Cannot import channel ${channel}: it refers to commit ${seq}, which is missing from the export.`,
    );
  }
}

function channelKey({ ns }: NewCheckpoint, channel: string): string {
  return `${ns.length} ${ns}${channel}`;
}

/** Returns the channel's full value for index 0, and its delta for any later index. */
function readChainBytes({ values, changes }: SourceRow, channel: string, index: number): Uint8Array {
  const byChannel = index === 0 ? values : changes;
  if (Object.hasOwn(byChannel, channel)) return byChannel[channel]!;
  const what = index === 0 ? "value" : "delta";
  throw new AgentmaticError(
    "DataLoss",
    `Cannot import channel ${channel}: a referenced ${what} is missing from the export.`,
  );
}
