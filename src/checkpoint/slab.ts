/**
 * Room for small byte strings side by side in one buffer: a buffer for each costs more than all that is done with it.
 * What is small shares a slab's memory until all of it is let go; what is not small has a buffer of its own.
 */

const slabBytes = 16_384;
const smallBytes = 2_048;
/** UTF-8 takes at most this many bytes for one character of a string. */
const bytesPerChar = 3;

/** Up to here a loop is quicker than the encoder. */
const shortChars = 256;

/** Up to here a loop is quicker than to copy them at once. */
const shortBytes = 12;

const encoder = new TextEncoder();

export class Slab {
  #bytes: Uint8Array<ArrayBuffer> = new Uint8Array(0);
  // Kept, as it takes longer to ask the bytes for it than to fill a view of it.
  #buffer: ArrayBuffer = this.#bytes.buffer;
  #used = 0;
  /** Where the text that is being written ends; it begins where the used part does. */
  #end = 0;

  /** One byte, then a text in UTF-8. */
  encode(first: number, text: string): Uint8Array {
    if (1 + text.length * bytesPerChar > smallBytes) return encoder.encode(String.fromCharCode(first) + text);
    this.begin(first);
    this.add(text);
    return this.take();
  }

  copy(bytes: Uint8Array): Uint8Array {
    if (bytes.length > smallBytes) return bytes.slice();
    const copy = this.room(bytes.length);
    copy.set(bytes);
    return copy;
  }

  /** So many bytes, to be written at once. */
  room(length: number): Uint8Array {
    if (length > smallBytes) return new Uint8Array(length);
    this.#end = this.#used;
    this.#reserve(length);
    this.#end += length;
    return this.take();
  }

  /** Begins a text that is written piece by piece, one at a time, with one byte before it. */
  begin(first: number): void {
    this.#end = this.#used;
    this.#reserve(1);
    this.#bytes[this.#end++] = first;
  }

  /** A piece of whole characters. */
  add(text: string): void {
    this.#reserve(text.length * bytesPerChar);
    const bytes = this.#bytes;
    let end = this.#end;
    for (let index = 0; index < text.length; index++) {
      const code = text.charCodeAt(index);
      if (code > 127 || index === shortChars) {
        end = this.#end + encoder.encodeInto(text, bytes.subarray(this.#end)).written;
        break;
      }
      bytes[end++] = code;
    }
    this.#end = end;
  }

  /** A piece that is in UTF-8 already. */
  put(piece: Uint8Array): void {
    this.#reserve(piece.length);
    const bytes = this.#bytes;
    let end = this.#end;
    if (piece.length > shortBytes) bytes.set(piece, end);
    else for (let index = 0; index < piece.length; index++) bytes[end++] = piece[index]!;
    this.#end += piece.length;
  }

  /** Bytes of the text so far. */
  get written(): number {
    return this.#end - this.#used;
  }

  /** Takes back all but the first bytes of the text. */
  cut(written: number): void {
    this.#end = this.#used + written;
  }

  /** The whole text. */
  take(): Uint8Array {
    const start = this.#used;
    const length = this.#end - start;
    // Not `subarray`, which looks up whom to make the view by.
    const bytes = new Uint8Array(this.#buffer, start, length);
    if (length > smallBytes) return bytes.slice();
    this.#used = this.#end;
    return bytes;
  }

  /** Room for so many bytes more, in a new slab where this one is full: what was written of the text comes along. */
  #reserve(more: number): void {
    if (this.#bytes.length - this.#end >= more) return;
    const text = this.#bytes.subarray(this.#used, this.#end);
    this.#buffer = new ArrayBuffer(Math.max(slabBytes, (text.length + more) * 2));
    this.#bytes = new Uint8Array(this.#buffer);
    this.#bytes.set(text);
    this.#used = 0;
    this.#end = text.length;
  }
}
