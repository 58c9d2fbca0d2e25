/**
 * Checksummed record framing for log files. Each record is durable before the next is written, so only the last one can
 * be torn by a crash.
 */
import { AgentmaticError } from "../../../errors.ts";

/** IDs cannot contain the first byte, so user data cannot imitate the start of a record. */
const magic = [0x01, 0xa6, 0x7a, 0xf1] as const;
/** The header has four 32-bit fields: magic bytes, checksum, body length and the previous record's checksum. */
export const headerBytes = 16;
const maxBodyBytes = 2 ** 31;

export interface LogRecord {
  readonly body: Uint8Array;
  /** The checksum of the previous record, or 0 for the first. */
  readonly previousChecksum: number;
}

/** Returns the framed record and its checksum, which the next record must include. */
export function frameRecord(
  body: Uint8Array,
  previousChecksum: number,
): { readonly bytes: Uint8Array; readonly sum: number } {
  const bytes = new Uint8Array(headerBytes + body.length);
  const view = new DataView(bytes.buffer);
  bytes.set(magic);
  view.setUint32(8, body.length, true);
  view.setUint32(12, previousChecksum, true);
  bytes.set(body, headerBytes);
  const sum = checksum(bytes, 8, bytes.length);
  view.setUint32(4, sum, true);
  return { bytes, sum };
}

export interface ReadResult {
  readonly records: readonly LogRecord[];
  /** The total size of the intact records in bytes. */
  readonly length: number;
  /** The checksum of the last intact record. */
  readonly sum: number;
}

/**
 * Reads records up to the end of the file or a torn record. Throws `DataLoss` if intact records follow a broken one,
 * because a crash cannot cause that.
 */
export function readRecords(bytes: Uint8Array, fileName: string): ReadResult {
  const records: LogRecord[] = [];
  let length = 0;
  let sum = 0;
  for (let next = recordAt(bytes, 0); next; next = recordAt(bytes, length)) {
    if (records.length > 0 && next.previousChecksum !== sum) {
      throw new AgentmaticError("DataLoss", `Raft log file ${fileName} is missing a record before byte ${length}`);
    }
    records.push(next);
    length += headerBytes + next.body.length;
    sum = next.sum;
  }
  for (let offset = length + 1; offset + headerBytes <= bytes.length; offset++) {
    offset = bytes.indexOf(magic[0], offset);
    if (offset < 0) break;
    if (!recordAt(bytes, offset)) continue;
    throw new AgentmaticError(
      "DataLoss",
      `Raft log file ${fileName} is damaged at byte ${length} (intact records resume at byte ${offset})`,
    );
  }
  return { records, length, sum };
}

function recordAt(bytes: Uint8Array, offset: number): (LogRecord & { readonly sum: number }) | undefined {
  if (offset + headerBytes > bytes.length || magic.some((byte, index) => bytes[offset + index] !== byte))
    return undefined;
  const view = new DataView(bytes.buffer, bytes.byteOffset + offset, headerBytes);
  const length = view.getUint32(8, true);
  const end = offset + headerBytes + length;
  if (length > maxBodyBytes || end > bytes.length) return undefined;
  const sum = view.getUint32(4, true);
  if (checksum(bytes, offset + 8, end) !== sum) return undefined;
  return { body: bytes.subarray(offset + headerBytes, end), previousChecksum: view.getUint32(12, true), sum };
}

const crcTable = Uint32Array.from({ length: 256 }, (_, byte) => {
  let value = byte;
  for (let bit = 0; bit < 8; bit++) value = value & 1 ? (value >>> 1) ^ 0xedb88320 : value >>> 1;
  return value;
});

/** CRC-32 (ISO 3309), which detects every burst error of up to 32 bits. */
function checksum(bytes: Uint8Array, from: number, to: number): number {
  let value = 0xffffffff;
  for (let offset = from; offset < to; offset++) value = crcTable[(value ^ bytes[offset]!) & 0xff]! ^ (value >>> 8);
  return (value ^ 0xffffffff) >>> 0;
}
