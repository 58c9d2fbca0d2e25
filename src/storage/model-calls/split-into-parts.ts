/** Builds a hash tree over lines of text. Lists that share most of their lines share most of their parts. */
import { hashJson } from "../../run/request/metadata.ts";
import { hashDigits } from "./call-documents.ts";

export interface Part {
  readonly id: string;
  readonly content: { readonly text: string } | { readonly parts: readonly string[] };
  readonly children: readonly Part[];
}

/** A character of JSON text takes up to three bytes in a document, which holds 64 KiB. */
const maxSliceChars = 16_000;
const maxGroupSize = 64;

/** Returns the roots, in order. Their number grows with the logarithm of the number of lines. */
export function splitIntoParts(lines: readonly string[], salt: string): Part[] {
  const leaves = lines.flatMap((line) => slice(`${line}\n`)).map((text) => createPart({ text }, [], salt));
  return group(leaves, salt);
}

/** Content decides where a group ends, so trimming the start of a prompt leaves its later groups as they were. */
function group(parts: readonly Part[], salt: string): Part[] {
  const groups: Part[] = [];
  let open: Part[] = [];
  for (const part of parts) {
    open.push(part);
    if (open.length === maxGroupSize || (open.length > 1 && /[08]$/.test(part.id))) {
      groups.push(createPart({ parts: open.map(({ id }) => id) }, open, salt));
      open = [];
    }
  }
  return groups.length > 0 ? [...group(groups, salt), ...open] : open;
}

function createPart(content: Part["content"], children: readonly Part[], salt: string): Part {
  return { id: hashJson([salt, content], hashDigits), content, children };
}

function slice(text: string): string[] {
  const length = Math.ceil(text.length / maxSliceChars);
  return Array.from({ length }, (_, index) => text.slice(index * maxSliceChars, (index + 1) * maxSliceChars));
}
