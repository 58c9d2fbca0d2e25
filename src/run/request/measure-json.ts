/** Measures the depth and size of JSON, so that limits can be enforced. */
import type { Json } from "./json-types.ts";

/** Protobuf parsers reject more than 100 nested messages, and each JSON level takes two or three. */
export const maxJsonDepth = 32;

/** Measures the nesting depth of JSON text without parsing it, to protect recursive code from stack overflow. */
export function jsonNestingDepth(json: string): number {
  let level = 0;
  let deepest = 0;
  for (let at = 0; at < json.length; at++) {
    switch (json.charCodeAt(at)) {
      case quote:
        at = endOfString(json, at);
        break;
      case openList:
      case openObject:
        if (++level > deepest) deepest = level;
        break;
      case closeList:
      case closeObject:
        level--;
    }
  }
  return deepest;
}

const [quote, backslash, openList, closeList, openObject, closeObject] = [0x22, 0x5c, 0x5b, 0x5d, 0x7b, 0x7d];

/** Returns the index of the closing quote of the string that starts at `from`. */
function endOfString(json: string, from: number): number {
  for (let end = json.indexOf('"', from + 1); end >= 0; end = json.indexOf('"', end + 1)) {
    let escapes = 0;
    while (json.charCodeAt(end - 1 - escapes) === backslash) escapes++;
    if (escapes % 2 === 0) return end;
  }
  return json.length;
}

/** Counts the values in `json`, itself included, the containers around the deepest one, and its strings' characters. */
export function measureJson(json: Json): { readonly values: number; readonly depth: number; readonly chars: number } {
  const size = { values: 0, depth: 0, chars: 0 };
  const visit = (value: Json, depth: number): void => {
    size.values++;
    if (depth > size.depth) size.depth = depth;
    if (typeof value === "string") size.chars += value.length;
    if (typeof value !== "object" || value === null) return;
    for (const item of Array.isArray(value) ? value : Object.values(value)) visit(item, depth + 1);
  };
  visit(json, 0);
  return size;
}
