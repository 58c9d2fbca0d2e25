/**
 * A saver wrapper that compresses large values.
 *
 * Layout: the byte 0xD1, the original length (four bytes, unsigned, little-endian), and the deflated bytes. Other
 * values are stored unchanged, except that one starting with 0xD0 to 0xDF is escaped with a leading 0xD0. The state
 * codec never starts with those bytes, so data written without compression stays readable.
 */

import { AgentmaticError, invalid } from "../../../errors.ts";
import type { RunOutcome, RunRecord, RunSpec, RunState, RunStatus } from "../../../run/run-record.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { concatBytes } from "../transform/byte-utils.ts";
import { type ContentTransform, transformsOf } from "../transform/content-transform-interface.ts";
import { TransformedSaver } from "../transform/transformed-saver.ts";
import { inputLocation, settingsLocation, type ValueLocation } from "../transform/value-location.ts";
import { deflate, inflate } from "./deflate.ts";

const escapeMarker = 0xd0;
const deflateMarker = 0xd1;
/** First bytes up to this one are reserved for future formats. */
const lastReservedMarker = 0xdf;
const headerBytes = 5;

/** Larger values are not compressed, so this also limits the output of decompression. */
export const maxInflatedBytes: number = 128 * 1024 * 1024;
export const defaultMinBytes = 4096;

/** Options for `compressed`. */
export interface CompressedOptions {
  /** Values smaller than this are stored uncompressed. Default: 4,096. */
  readonly minBytes?: number;
}

/**
 * Wraps a saver so that values of at least `minBytes` are deflated, if that makes them smaller. Existing data stays
 * readable. Every process that uses the store must use the same wrappers. Apply it outside `encrypted`, because
 * ciphertext does not compress.
 *
 * @throws `InvalidArgument` if `minBytes` is invalid or the saver is already compressed, or `Unsupported` if the
 * runtime has no `CompressionStream`.
 * @example
 * const saver = compressed(encrypted(store, { keys }));
 */
export function compressed(saver: Saver, { minBytes = defaultMinBytes }: CompressedOptions = {}): Saver {
  if (!Number.isSafeInteger(minBytes) || minBytes < 0)
    throw invalid("minBytes", `must be a non-negative integer, got ${minBytes}`);
  if (transformsOf(saver).includes("compressed"))
    throw invalid("saver", "is already compressed; apply compressed() only once");
  if (typeof CompressionStream === "undefined") {
    throw new AgentmaticError(
      "Unsupported",
      "compressed() requires CompressionStream, which this runtime does not provide.",
    );
  }
  return new TransformedSaver(saver, new Compression(minBytes));
}

export class Compression implements ContentTransform {
  readonly name = "compressed";
  readonly #minBytes: number;

  constructor(minBytes: number) {
    this.#minBytes = minBytes;
  }

  async write(bytes: Uint8Array): Promise<Uint8Array> {
    if (bytes.length >= this.#minBytes && bytes.length <= maxInflatedBytes && bytes.length > headerBytes) {
      const body = await deflate(bytes);
      if (body.length + headerBytes < bytes.length) return concatBytes(encodeHeader(bytes.length), body);
    }
    return isReserved(bytes[0]) ? concatBytes(Uint8Array.of(escapeMarker), bytes) : bytes;
  }

  /** @throws `DataLoss` if the bytes are corrupt, or `FailedPrecondition` if they use a newer format. */
  async read(bytes: Uint8Array, location: ValueLocation): Promise<Uint8Array> {
    if (!isReserved(bytes[0])) return bytes;
    if (bytes[0] === escapeMarker) return bytes.slice(1);
    if (bytes[0] !== deflateMarker) {
      const text = `Cannot decompress ${location.title}: it uses a newer compression format. Upgrade agentmatic.`;
      throw new AgentmaticError("FailedPrecondition", text);
    }
    if (bytes.length < headerBytes) throw corruptDataError(location);
    const length = new DataView(bytes.buffer, bytes.byteOffset).getUint32(1, true);
    const body = bytes.subarray(headerBytes);
    if (length > maxInflatedBytes) throw corruptDataError(location);
    try {
      return await inflate(body, length);
    } catch (cause) {
      throw corruptDataError(location, cause);
    }
  }

  async writeSpec(spec: RunSpec): Promise<RunSpec> {
    const [input, settings] = await Promise.all([
      this.write(spec.input),
      spec.settings ? this.write(spec.settings) : undefined,
    ]);
    return { ...spec, input, ...(settings && { settings }) };
  }

  async readRecord(record: RunRecord, omitInput?: boolean): Promise<RunRecord> {
    const { spec } = record;
    const [input, settings] = await Promise.all([
      omitInput ? new Uint8Array() : this.read(spec.input, inputLocation(spec)),
      spec.settings ? this.read(spec.settings, settingsLocation(spec)) : undefined,
    ]);
    return { ...record, spec: { ...spec, input, ...(settings && { settings }) } };
  }

  async writeState(_runId: string, state: RunState): Promise<RunState> {
    return state;
  }

  async writeOutcome(_runId: string, _status: RunStatus, outcome: RunOutcome): Promise<RunOutcome> {
    return outcome;
  }
}

function encodeHeader(length: number): Uint8Array {
  const bytes = new Uint8Array(headerBytes);
  bytes[0] = deflateMarker;
  new DataView(bytes.buffer).setUint32(1, length, true);
  return bytes;
}

function isReserved(first: number | undefined): boolean {
  return first !== undefined && first >= escapeMarker && first <= lastReservedMarker;
}

function corruptDataError({ title }: ValueLocation, cause?: unknown): AgentmaticError {
  return new AgentmaticError("DataLoss", `Cannot decompress ${title}: the stored data is corrupt.`, { cause });
}
