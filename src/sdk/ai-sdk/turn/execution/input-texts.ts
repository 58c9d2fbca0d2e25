/** Lets a turn's stored prompts and UI messages refer to the texts of its input, so that a chat's history is not stored again. */
import { isPlainObject } from "../../../../run/request/field-validators.ts";
import { findItems, replaceItems } from "../../../../storage/turn-files/file-references.ts";
import { instanceTag } from "../../durable/stored-values.ts";

interface TextReference {
  readonly [instanceTag]: "input";
  readonly index: number;
}

/** A reference would save little on a shorter text. Stored indexes depend on this number, so never change it. */
const minTextChars = 64;
/** With fewer, the history comes from elsewhere, and references would save little. */
const minReferences = 4;

export class InputTexts {
  /** Sorted, so that an index does not depend on the order of the input's keys. */
  readonly #texts: readonly string[];

  /** Must get the input before the body, which may change it. */
  constructor(input: unknown) {
    this.#texts = [...new Set(findItems(input, isText))].sort();
  }

  /** Returns a result of `toStored` with references in place of the input's texts, or undefined if it has too few of them. */
  share(stored: unknown): unknown {
    if (this.#texts.length < minReferences) return undefined;
    const indexes = new Map(this.#texts.map((text, index) => [text, index]));
    const isInInput = (item: unknown): item is string => isText(item) && indexes.has(item);
    if (findItems(stored, isInInput).length < minReferences) return undefined;
    return replaceItems(
      stored,
      isInInput,
      (text): TextReference => ({ [instanceTag]: "input", index: indexes.get(text)! }),
    );
  }

  expand(shared: unknown): unknown {
    return replaceItems(shared, isReference, ({ index }) => this.#texts[index]);
  }
}

function isText(item: unknown): item is string {
  return typeof item === "string" && item.length >= minTextChars;
}

function isReference(item: unknown): item is TextReference {
  return isPlainObject(item) && item[instanceTag] === "input";
}
