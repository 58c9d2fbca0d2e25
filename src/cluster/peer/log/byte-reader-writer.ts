/** Binary encoding of integers, strings and byte arrays, used for Raft entries and log files. */
import { AgentmaticError } from "../../../errors.ts";

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true });
const initialCapacity = 256;

export class ByteWriter {
  #bytes: Uint8Array = new Uint8Array(initialCapacity);
  #length = 0;

  get length(): number {
    return this.#length;
  }

  /** Writes an integer from 0 to 2^53 - 1 as an unsigned LEB128 varint. */
  uint(value: number): this {
    this.#reserve(8);
    let rest = value;
    while (rest > 0x7f) {
      this.#bytes[this.#length++] = (rest % 0x80) | 0x80;
      rest = Math.floor(rest / 0x80);
    }
    this.#bytes[this.#length++] = rest;
    return this;
  }

  text(value: string): this {
    // Most strings are short IDs. Their length prefix is one byte, so they can be encoded in place.
    const { length } = value;
    if (length < 0x80) {
      this.#reserve(1 + length * 3);
      const { written } = encoder.encodeInto(value, this.#bytes.subarray(this.#length + 1));
      if (written < 0x80) {
        this.#bytes[this.#length] = written;
        this.#length += 1 + written;
        return this;
      }
    }
    return this.blob(encoder.encode(value));
  }

  /** Writes a length-prefixed byte array. */
  blob(value: Uint8Array): this {
    return this.uint(value.length).raw(value);
  }

  raw(value: Uint8Array): this {
    this.#reserve(value.length);
    this.#bytes.set(value, this.#length);
    this.#length += value.length;
    return this;
  }

  /** Returns a copy of the bytes written so far. */
  toBytes(): Uint8Array {
    return this.#bytes.slice(0, this.#length);
  }

  #reserve(more: number): void {
    if (this.#length + more <= this.#bytes.length) return;
    const grown = new Uint8Array(Math.max(this.#bytes.length * 2, this.#length + more));
    grown.set(this.#bytes.subarray(0, this.#length));
    this.#bytes = grown;
  }
}

/** Reads the output of `ByteWriter`. Every method throws `DataLoss` on truncated or malformed input. */
export class ByteReader {
  readonly #bytes: Uint8Array;
  readonly #description: string;
  #offset = 0;

  /** `description` names the data in error messages. */
  constructor(bytes: Uint8Array, description: string) {
    this.#bytes = bytes;
    this.#description = description;
  }

  get remaining(): number {
    return this.#bytes.length - this.#offset;
  }

  uint(): number {
    let value = 0;
    for (let factor = 1; factor <= 2 ** 49; factor *= 0x80) {
      const byte = this.#bytes[this.#offset++];
      if (byte === undefined) throw this.#malformedError("is truncated");
      value += (byte & 0x7f) * factor;
      if (byte < 0x80) {
        if (!Number.isSafeInteger(value)) break;
        return value;
      }
    }
    throw this.#malformedError("contains an integer above 2^53 - 1");
  }

  text(): string {
    try {
      return decoder.decode(this.blob());
    } catch (thrown) {
      if (AgentmaticError.is(thrown)) throw thrown;
      throw this.#malformedError("contains invalid UTF-8");
    }
  }

  /** Reads a length-prefixed byte array. The result is a view of the input, not a copy. */
  blob(): Uint8Array {
    const length = this.uint();
    if (length > this.remaining) throw this.#malformedError("is truncated");
    this.#offset += length;
    return this.#bytes.subarray(this.#offset - length, this.#offset);
  }

  /** Reads a count, then that many values. */
  list<Value>(read: () => Value): Value[] {
    const count = this.uint();
    // Each value takes at least one byte, so a corrupt count is detected before memory is allocated.
    if (count > this.remaining) throw this.#malformedError("is truncated");
    return Array.from({ length: count }, read);
  }

  end(): void {
    if (this.remaining > 0) throw this.#malformedError("has unexpected trailing bytes");
  }

  #malformedError(problem: string): AgentmaticError {
    return new AgentmaticError("DataLoss", `${this.#description} ${problem}`);
  }
}
