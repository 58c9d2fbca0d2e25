/**
 * Stores the large parts of a value once. The SDK's result has each tool output in its steps, in their messages and in the
 * response, and a few screenshots would exceed the size limit of a state value.
 */
import { isPlainObject } from "../../../run/request/field-validators.ts";
import { instanceTag, mapValues, toComparable } from "./stored-values.ts";

interface Packed {
  readonly value: unknown;
  /** The approximate length of `value`. */
  readonly chars: number;
}

/** A reference would save little on anything smaller. */
const minSharedChars = 512;
const referenceChars = 40;

/** @param stored A result of `toStored`. It is returned as it is unless sharing saves `minSavedChars`. */
export function shareRepeats(stored: unknown, minSavedChars: number): unknown {
  const table: unknown[] = [];
  const indexes = { strings: new Map<string, number>(), others: new Map<string, number>() };
  let savedChars = 0;
  const pack = (given: unknown): Packed => {
    const { value, chars } = packChildren(given, pack);
    if (chars < minSharedChars) return { value, chars };
    const [known, key] = typeof value === "string" ? [indexes.strings, value] : [indexes.others, toComparable(value)];
    if (known.has(key)) savedChars += chars;
    else known.set(key, table.push(value) - 1);
    return { value: { [instanceTag]: "reference", index: known.get(key) }, chars: referenceChars };
  };
  const root = pack(stored).value;
  return savedChars < minSavedChars ? stored : { [instanceTag]: "shared", table, root };
}

/** Returns the approximate length of a result of `toStored`. */
export function countChars(stored: unknown): number {
  const measure = (given: unknown): Packed => packChildren(given, measure);
  return measure(stored).chars;
}

export function expandRepeats(shared: unknown): unknown {
  if (!isPlainObject(shared) || shared[instanceTag] !== "shared") return shared;
  const expand = (value: unknown): unknown => {
    if (Array.isArray(value)) return value.map(expand);
    if (!isPlainObject(value)) return value;
    return value[instanceTag] === "reference"
      ? expand((shared.table as unknown[])[value.index as number])
      : mapValues(value, expand);
  };
  return expand(shared.root);
}

function packChildren(given: unknown, pack: (child: unknown) => Packed): Packed {
  if (typeof given === "string" || given instanceof Uint8Array) return { value: given, chars: given.length };
  let chars = 4;
  const packChild = (child: unknown, key: string | number) => {
    const packed = pack(child);
    chars += packed.chars + (typeof key === "string" ? key.length : 0);
    return packed.value;
  };
  const value = Array.isArray(given)
    ? given.map(packChild)
    : isPlainObject(given)
      ? mapValues(given, packChild)
      : given;
  return { value, chars };
}
