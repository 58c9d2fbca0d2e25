/**
 * Compression around any saver, for values that are worth it.
 *
 * Layout: the byte 0xD1, four bytes with the length of what it was (unsigned, little-endian), the deflated bytes. What
 * is not compressed stands as it is; where it begins with a byte from 0xD0 to 0xDF, 0xD0 comes before it. The state
 * codec begins nothing with these, so that what was stored without compression is read as it is.
 */
import type { Saver } from "../checkpoint/saver.ts";
import { AgentmaticError, invalid } from "../errors.ts";
import type { RunOutcome, RunRecord, RunSpec, RunStatus } from "../run/record.ts";
import { joined } from "./bytes.ts";
import { deflate, inflate } from "./deflate.ts";
import { inputPlace, type Place, settingsPlace } from "./place.ts";
import { type Transform, transformsOf } from "./transform.ts";
import { TransformedSaver } from "./transformed.ts";

const asItIs = 0xd0;
const deflated = 0xd1;
/** First bytes that later formats may have. */
const formatsMax = 0xdf;
const headerBytes = 5;

/** Bytes that a value may have to be compressed, and so the most that anything is ever inflated to. */
export const inflatedBytesMax: number = 128 * 1024 * 1024;
export const minBytesDefault = 4096;

export interface CompressedOptions {
  /** Shorter values are stored as they are. Default 4,096. */
  readonly minBytes?: number;
}

/**
 * The saver with every value of at least `minBytes` deflated, where that makes it shorter. What is stored already stays
 * readable; every process that uses the store must be wrapped alike. Around an encrypting saver, never inside it.
 *
 * Throws `InvalidArgument` naming the option; `Unsupported` where the runtime has no `CompressionStream`.
 */
export function compressed(saver: Saver, { minBytes = minBytesDefault }: CompressedOptions = {}): Saver {
  if (!Number.isSafeInteger(minBytes) || minBytes < 0) throw invalid("minBytes", "must be a whole number of bytes");
  if (transformsOf(saver).includes("compressed")) throw invalid("saver", "is compressed already");
  if (typeof CompressionStream === "undefined") {
    throw new AgentmaticError("Unsupported", "compression: this runtime has no CompressionStream");
  }
  return new TransformedSaver(saver, new Compression(minBytes));
}

class Compression implements Transform {
  readonly name = "compressed";
  readonly #minBytes: number;

  constructor(minBytes: number) {
    this.#minBytes = minBytes;
  }

  async write(bytes: Uint8Array): Promise<Uint8Array> {
    if (bytes.length >= this.#minBytes && bytes.length <= inflatedBytesMax && bytes.length > headerBytes) {
      const body = await deflate(bytes);
      if (body.length + headerBytes < bytes.length) return joined(header(bytes.length), body);
    }
    return isReserved(bytes[0]) ? joined(Uint8Array.of(asItIs), bytes) : bytes;
  }

  /** Throws `DataLoss`, and `FailedPrecondition` for a format of a newer version. */
  async read(bytes: Uint8Array, place: Place): Promise<Uint8Array> {
    if (!isReserved(bytes[0])) return bytes;
    if (bytes[0] === asItIs) return bytes.slice(1);
    if (bytes[0] !== deflated) {
      const text = `${place.title} is compressed in a format that this version does not read`;
      throw new AgentmaticError("FailedPrecondition", text);
    }
    if (bytes.length < headerBytes) throw damaged(place);
    const length = new DataView(bytes.buffer, bytes.byteOffset).getUint32(1, true);
    const body = bytes.subarray(headerBytes);
    if (length > inflatedBytesMax) throw damaged(place);
    try {
      return await inflate(body, length);
    } catch (cause) {
      throw damaged(place, cause);
    }
  }

  async writeSpec(spec: RunSpec): Promise<RunSpec> {
    const [input, settings] = await Promise.all([
      this.write(spec.input),
      spec.settings ? this.write(spec.settings) : undefined,
    ]);
    return { ...spec, input, ...(settings && { settings }) };
  }

  async readRecord(record: RunRecord): Promise<RunRecord> {
    const { spec } = record;
    const [input, settings] = await Promise.all([
      this.read(spec.input, inputPlace(spec)),
      spec.settings ? this.read(spec.settings, settingsPlace(spec)) : undefined,
    ]);
    return { ...record, spec: { ...spec, input, ...(settings && { settings }) } };
  }

  async writeOutcome(_runId: string, _status: RunStatus, outcome: RunOutcome): Promise<RunOutcome> {
    return outcome;
  }
}

function header(length: number): Uint8Array {
  const bytes = new Uint8Array(headerBytes);
  bytes[0] = deflated;
  new DataView(bytes.buffer).setUint32(1, length, true);
  return bytes;
}

function isReserved(first: number | undefined): boolean {
  return first !== undefined && first >= asItIs && first <= formatsMax;
}

function damaged({ title }: Place, cause?: unknown): AgentmaticError {
  return new AgentmaticError("DataLoss", `${title} cannot be inflated: it is damaged`, { cause });
}
