/**
 * The write-ahead log of a Raft member: one record per write in numbered segment files, plus a file for the latest
 * snapshot. A completed write survives any crash, and a torn write is discarded on recovery.
 */
import { AgentmaticError } from "../../../errors.ts";
import type { Logger } from "../../../ports.ts";
import { type Entry, type HardState, none, type Snapshot } from "../../raft/types.ts";
import type { AppendFile, DataDirectory } from "./file-system-interface.ts";
import { LogReplay } from "./log-replay.ts";
import {
  decodeSnapshot,
  decodeWrite,
  encodeSnapshot,
  encodeWrite,
  type LogPosition,
  type LogWrite,
} from "./record-codec.ts";
import { frameRecord, readRecords } from "./record-framing.ts";

export interface LogSizes {
  /** A new segment starts once the current one reaches this size. */
  readonly segmentBytes: number;
  /**
   * A snapshot is taken after this many log bytes, or after the size of the last snapshot if that is larger. This keeps
   * restarts fast.
   */
  readonly snapshotBytes: number;
}

export const defaultLogSizes: LogSizes = { segmentBytes: 8 * 1024 * 1024, snapshotBytes: 4 * 1024 * 1024 };

export interface RecoveredLog {
  readonly hardState: HardState;
  /** Undefined if the data directory is empty. */
  readonly snapshot: Snapshot | undefined;
  /** The contiguous entries that follow the snapshot. */
  readonly entries: readonly Entry[];
}

interface Segment {
  readonly number: number;
  readonly name: string;
  /** The last log index when this segment was created. Earlier segments can be deleted once a snapshot covers it. */
  readonly baseIndex: number;
}

export class DiskLog {
  readonly #folder: DataDirectory;
  readonly #segmentBytes: number;
  readonly #segments: Segment[] = [];
  #file: AppendFile | undefined;
  #fileBytes = 0;
  #lastChecksum = 0;
  #last: LogPosition = { index: 0, term: 0 };
  #hardState: HardState = { term: 0, vote: none, commit: 0 };
  #snapshotName: string | undefined;

  private constructor(folder: DataDirectory, segmentBytes: number) {
    this.#folder = folder;
    this.#segmentBytes = segmentBytes;
  }

  /** Opens and recovers the log. Throws `DataLoss` for corruption that a crash cannot explain. */
  static async open(
    folder: DataDirectory,
    logger: Logger,
    { segmentBytes }: LogSizes = defaultLogSizes,
  ): Promise<{ readonly log: DiskLog; readonly stored: RecoveredLog }> {
    const log = new DiskLog(folder, segmentBytes);
    try {
      return { log, stored: await log.#load(logger) };
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "DataLoss")) throw thrown;
      const advice = "run `agentmatic peers remove` for this peer, empty its data directory, and add it again";
      throw new AgentmaticError("DataLoss", `${folder.path}: ${AgentmaticError.from(thrown).message}; ${advice}`, {
        details: thrown.details,
      });
    }
  }

  /** Resolves once the write is durable. The caller must not write again after a failure. */
  async write(write: LogWrite): Promise<void> {
    if (!this.#file || this.#fileBytes >= this.#segmentBytes) await this.#startSegment();
    const { bytes, sum } = frameRecord(encodeWrite(write), this.#lastChecksum);
    await this.#file!.append(bytes);
    this.#fileBytes += bytes.length;
    this.#lastChecksum = sum;
    this.#hardState = write.hardState ?? this.#hardState;
    this.#last = write.entries.at(-1) ?? write.base ?? this.#last;
  }

  /** Replaces the whole log with a snapshot, either from the leader or from bootstrapping. */
  async install(snapshot: Snapshot, hardState: HardState | undefined, entries: readonly Entry[]): Promise<void> {
    await this.#saveSnapshot(snapshot);
    await this.write({ base: { index: snapshot.index, term: snapshot.term }, hardState, entries });
  }

  /** Saves a local snapshot and deletes the segments that it covers. Writes may continue concurrently. */
  async compact(snapshot: Snapshot): Promise<void> {
    await this.#saveSnapshot(snapshot);
    // Each segment records where the previous one ended, which shows whether the snapshot covers it.
    while (this.#segments[1] && this.#segments[1].baseIndex <= snapshot.index) {
      await this.#folder.remove(this.#segments[0]!.name);
      this.#segments.shift();
    }
  }

  async close(): Promise<void> {
    await this.#file?.close();
    await this.#folder.close();
  }

  async #saveSnapshot(snapshot: Snapshot): Promise<void> {
    const name = `snapshot-${zeroPad(snapshot.index)}`;
    await this.#folder.replace(name, frameRecord(encodeSnapshot(snapshot), 0).bytes);
    const before = this.#snapshotName;
    this.#snapshotName = name;
    if (before && before !== name) await this.#folder.remove(before);
  }

  /**
   * Starts a segment. Its first record repeats the hard state and log position, so that older segments can be deleted.
   */
  async #startSegment(): Promise<void> {
    await this.#file?.close();
    const number = (this.#segments.at(-1)?.number ?? 0) + 1;
    const name = `log-${zeroPad(number)}`;
    this.#file = await this.#folder.create(name);
    const first = frameRecord(
      encodeWrite({ hardState: this.#hardState, base: this.#last, entries: [] }),
      this.#lastChecksum,
    );
    await this.#file.append(first.bytes);
    this.#lastChecksum = first.sum;
    this.#fileBytes = first.bytes.length;
    this.#segments.push({ number, name, baseIndex: this.#last.index });
  }

  async #load(logger: Logger): Promise<RecoveredLog> {
    const names = [...(await this.#folder.names())].sort();
    const snapshot = await this.#loadSnapshot(names.filter((name) => name.startsWith("snapshot-")));
    const replay = new LogReplay();
    await this.#loadSegments(
      names.filter((name) => name.startsWith("log-")),
      replay,
      logger,
    );
    const logHasSnapshot = snapshot ? replay.applySnapshot(snapshot) : true;
    if (!snapshot && replay.last.index > replay.entries.length) {
      throw new AgentmaticError("DataLoss", "The Raft log was compacted, but its snapshot is missing", {
        details: { reason: "snapshot-missing" },
      });
    }
    this.#hardState = replay.hardState;
    this.#last = { index: replay.last.index, term: replay.last.term };
    if (!logHasSnapshot) await this.write({ base: this.#last, hardState: this.#hardState, entries: [] });
    return { hardState: this.#hardState, snapshot, entries: replay.entries };
  }

  async #loadSnapshot(names: readonly string[]): Promise<Snapshot | undefined> {
    const name = names.at(-1);
    if (!name) return undefined;
    this.#snapshotName = name;
    // Older snapshots remain if a crash interrupted their deletion.
    for (const older of names.slice(0, -1)) await this.#folder.remove(older);
    const bytes = await this.#read(name);
    const { records, length } = readRecords(bytes, name);
    if (!records[0] || length !== bytes.length)
      throw new AgentmaticError("DataLoss", `Raft snapshot file ${name} is damaged`);
    return decodeSnapshot(records[0].body);
  }

  async #loadSegments(names: readonly string[], replay: LogReplay, logger: Logger): Promise<void> {
    for (const [index, name] of names.entries()) {
      const bytes = await this.#read(name);
      const read = readRecords(bytes, name);
      const isLast = index === names.length - 1;
      if (!isLast && read.length < bytes.length)
        throw new AgentmaticError("DataLoss", `Raft log segment ${name} is damaged`);
      const [first] = read.records;
      // A crash interrupted the creation of this segment, so it holds no data.
      if (!first && isLast) {
        await this.#folder.remove(name);
        break;
      }
      const number = Number(name.slice("log-".length));
      const before = this.#segments.at(-1);
      if (!first || (before && (number !== before.number + 1 || first.previousChecksum !== this.#lastChecksum))) {
        throw new AgentmaticError("DataLoss", `Part of the Raft log is missing before ${name}`);
      }
      for (const { body } of read.records) replay.add(decodeWrite(body));
      const baseIndex = decodeWrite(first.body).base?.index ?? 0;
      this.#segments.push({ number, name, baseIndex });
      this.#lastChecksum = read.sum;
      this.#fileBytes = read.length;
      if (read.length < bytes.length) {
        const fields = { file: name, bytes: bytes.length - read.length };
        logger.log("warn", "Discarding an incomplete write that a crash left at the end of the Raft log", fields);
      }
    }
    const last = this.#segments.at(-1);
    if (last) this.#file = await this.#folder.extend(last.name, this.#fileBytes);
  }

  async #read(name: string): Promise<Uint8Array> {
    const bytes = await this.#folder.read(name);
    if (!bytes) throw new AgentmaticError("DataLoss", `Raft log file ${name} disappeared while the log was loading`);
    return bytes;
  }
}

function zeroPad(number: number): string {
  return String(number).padStart(16, "0");
}
