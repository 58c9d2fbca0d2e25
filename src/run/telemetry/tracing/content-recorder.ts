/** Controls how state, tool arguments and messages are recorded in spans: detail level, redaction and residency. */

import { invalid } from "../../../errors.ts";
import { isSameRegion } from "../../../util/region-names.ts";
import { findSafeErrorFields } from "../../../util/safe-error.ts";
import { removeQuotedValues } from "../../../util/secrets/remove-quoted-values.ts";
import type { ResidencyRule } from "../../run-record.ts";
import { summaryHeading } from "./gen-ai-messages.ts";
import { StateDiffTracker } from "./state-diff-tracker.ts";

/**
 * How much content spans record. `diffs` covers state changes, tool calls and model responses; `full` adds whole states
 * and prompts.
 */
export type ContentLevel = "off" | "diffs" | "full";
export const contentLevels: readonly ContentLevel[] = ["off", "diffs", "full"];

export interface ContentOptions {
  /** How much content to record. Default: `diffs`, or `off` if the application has its own OpenTelemetry SDK. */
  readonly content?: ContentLevel;
  /**
   * Paths to redact, such as `messages[].content`, `customer.*`, or `**.email` for any depth. Tool input and output are
   * under `arguments` and `result`. Error messages are then also omitted, unless `redactWith` is set.
   */
  readonly redact?: readonly string[];
  /** Receives each value and its path (`messages[2].content`), and returns the value to record. */
  readonly redactWith?: (value: unknown, path: string) => unknown;
  /**
   * The regions that receive and store spans and the process's log. A run with a residency rule records content, and
   * logs the text of `ctx.log`, only if it allows all of them.
   */
  readonly regions?: readonly string[];
}

/** The maximum length of one span attribute. */
export const maxContentChars = 8_192;
const maxDepth = 32;
/** Longer embedded JSON is redacted entirely, because parsing it would stall the run. */
const maxParsedChars = 1_000_000;
export const redactedMarker = "[redacted]";
const unreadableMarker = '"[unreadable]"';

/** Returns a recorder, or undefined if content is `off`. Throws `InvalidArgument` for an invalid option. */
export function createContentRecorder(options: ContentOptions): ContentRecorder | undefined {
  const { content = "diffs", redact = [], regions = [] } = options;
  if (!contentLevels.includes(content))
    throw invalid("content", `"${content}" is not one of ${contentLevels.join(", ")}`);
  const patterns = redact.map((pattern, index) => parsePattern(pattern, `redact[${index}]`));
  return content === "off" ? undefined : new ContentRecorder(content === "full", patterns, options.redactWith, regions);
}

/** Whether telemetry regions have been declared, and all of them are allowed. */
export function staysWithin(declared: readonly string[], allowed: readonly string[]): boolean {
  return declared.length > 0 && declared.every((region) => allowed.some((name) => isSameRegion(name, region)));
}

export class ContentRecorder {
  /** True if the whole state is recorded rather than only its changes. */
  readonly full: boolean;
  readonly #patterns: readonly (readonly string[])[];
  readonly #redactWith: ContentOptions["redactWith"];
  readonly #regions: readonly string[];

  constructor(
    full: boolean,
    patterns: readonly (readonly string[])[],
    redactWith: ContentOptions["redactWith"],
    regions: readonly string[],
  ) {
    this.full = full;
    this.#patterns = patterns;
    this.#redactWith = redactWith;
    this.#regions = regions;
  }

  /** Returns this recorder if spans are known to stay within the rule's regions, and undefined otherwise. */
  forResidency(rule: ResidencyRule | undefined): ContentRecorder | undefined {
    return !rule || staysWithin(this.#regions, rule.regions) ? this : undefined;
  }

  /** Creates the diff tracker for one graph or subgraph of a run. */
  createDiffTracker(): StateDiffTracker {
    return new StateDiffTracker(this.full);
  }

  /**
   * Serializes a value to redacted JSON, truncated with an ellipsis. `path` locates the value for redaction patterns.
   */
  text(value: unknown, path: readonly string[] = [], reshape?: (redacted: unknown) => unknown): string {
    const parts: string[] = [];
    const budget = { chars: maxContentChars };
    this.#write(value, path, parts, budget);
    const redacted = parts.join("");
    const text = reshape ? JSON.stringify(reshape(JSON.parse(redacted))) : redacted;
    return budget.chars < 0 || text.length > maxContentChars ? `${text.slice(0, maxContentChars - 1)}…` : text;
  }

  /** Like `text`, but never truncates: it returns undefined for a value of more than `maxChars`. */
  wholeText(value: unknown, path: readonly string[], maxChars: number): string | undefined {
    const parts: string[] = [];
    const budget = { chars: maxChars };
    this.#write(value, path, parts, budget);
    return budget.chars < 0 ? undefined : parts.join("");
  }

  /** Whether any redaction is configured. */
  get redacts(): boolean {
    return this.#patterns.length > 0 || this.#redactWith !== undefined;
  }

  /** Returns the error message to record, or undefined if it could leak a redacted value. */
  message(text: string): string | undefined {
    if (this.#hidesMessages) return undefined;
    const redacted = this.#redact(removeQuotedValues(text), ["error"]);
    return (typeof redacted === "string" ? redacted : this.text(redacted)).slice(0, maxContentChars);
  }

  /** Whether error messages are hidden, including the error results of tools in the state. */
  get #hidesMessages(): boolean {
    return this.#patterns.length > 0 && !this.#redactWith;
  }

  /** Writes a placeholder if serialization throws, so that a faulty getter cannot fail the run. */
  #write(given: unknown, path: readonly string[], parts: string[], budget: { chars: number }): void {
    const before = parts.length;
    try {
      this.#writeParts(given, path, parts, budget);
    } catch {
      parts.length = before;
      parts.push(unreadableMarker);
    }
  }

  /** Stops at the character limit, because the state may be far larger than the recorded part. */
  #writeParts(given: unknown, path: readonly string[], parts: string[], budget: { chars: number }): void {
    if (budget.chars < 0) {
      // A key or a comma precedes this value, and the result must stay valid JSON.
      parts.push("null");
      return;
    }
    const value = toJsonValue(this.#redact(given, path));
    const put = (text: string) => {
      budget.chars -= text.length;
      parts.push(text);
    };
    if (typeof value !== "object" || value === null) {
      put(
        typeof value === "string"
          ? quoteTruncated(this.#redactEmbeddedJson(value, path, budget.chars), budget.chars)
          : (JSON.stringify(value) ?? "null"),
      );
    } else if (path.length >= maxDepth) put('"…"');
    else if (Array.isArray(value) || value instanceof Set) {
      put("[");
      let index = 0;
      for (const item of value) {
        if (budget.chars < 0) break;
        if (index > 0) put(",");
        this.#write(item, [...path, `[${index++}]`], parts, budget);
      }
      put("]");
    } else {
      put("{");
      let first = true;
      for (const [name, item] of membersOf(value)) {
        if (budget.chars < 0) break;
        if (item === undefined || typeof item === "function") continue;
        put(`${first ? "" : ","}${JSON.stringify(name)}:`);
        first = false;
        if (this.#mayQuoteRedacted(value, name, path)) put(`"${redactedMarker}"`);
        else this.#write(item, [...path, name], parts, budget);
      }
      put("}");
    }
  }

  /** Conversation summaries and tool errors repeat other values as free text, where no pattern can find them. */
  #mayQuoteRedacted(
    owner: { readonly type?: unknown; readonly text?: unknown },
    name: string,
    path: readonly string[],
  ): boolean {
    if (name === "summary") return this.#patterns.length > 0 && path.at(-2) === "promptEdits";
    if (name === "text" && typeof owner.text === "string")
      return this.#patterns.length > 0 && owner.text.startsWith(summaryHeading);
    return name === "value" && this.#hidesMessages && (owner.type === "error-text" || owner.type === "error-json");
  }

  /** Applies redaction inside JSON strings, because models return tool arguments in that form. */
  #redactEmbeddedJson(text: string, path: readonly string[], maxChars: number): string {
    if (this.#patterns.length === 0 || !/^\s*(\[\s*)*\{\s*["}]/.test(text)) return text;
    if (text.length > maxParsedChars) return redactedMarker;
    try {
      const parts: string[] = [];
      this.#write(JSON.parse(text), path, parts, { chars: maxChars });
      return parts.join("");
    } catch {
      return redactedMarker;
    }
  }

  #redact(value: unknown, path: readonly string[]): unknown {
    if (this.#patterns.some((pattern) => matches(pattern, path))) return redactedMarker;
    if (!this.#redactWith) return value;
    try {
      return this.#redactWith(value, formatPath(path));
    } catch {
      // Fail closed if the redaction callback throws.
      return redactedMarker;
    }
  }
}

/** Converts values that JSON cannot represent. */
function toJsonValue(value: unknown): unknown {
  if (typeof value === "bigint") return String(value);
  if (typeof value !== "object" || value === null) return value;
  if (value instanceof Date) return Number.isNaN(value.getTime()) ? null : value.toISOString();
  if (value instanceof URL || value instanceof RegExp) return String(value);
  if (ArrayBuffer.isView(value)) return `${value.byteLength} bytes`;
  return findSafeErrorFields(value) ?? value;
}

/** Iterates lazily, because only the first entries of a huge object are recorded. */
function* membersOf(value: object): Generator<readonly [string, unknown]> {
  if (value instanceof Map) for (const [key, item] of value) yield [String(key), item];
  else for (const name in value) if (Object.hasOwn(value, name)) yield [name, value[name as keyof typeof value]];
}

/** Truncates before quoting, to avoid escaping text that will be discarded. */
function quoteTruncated(text: string, budget: number): string {
  return JSON.stringify(text.length > budget + 1 ? text.slice(0, budget + 1) : text);
}

/** Splits a pattern such as `messages[].content` into property names, dropping the array brackets. */
function parsePattern(pattern: unknown, field: string): readonly string[] {
  const parts = typeof pattern === "string" ? pattern.replaceAll("[]", "").split(".") : [];
  if (parts.length === 0 || parts.some((part) => part === "" || /[[\]\s]/.test(part)))
    throw invalid(field, `${JSON.stringify(pattern)} is not a valid path, such as messages[].content`);
  if (parts.lastIndexOf("**") > 0) throw invalid(field, "** is allowed only at the start of a path");
  return parts;
}

/** Matches a path while ignoring array indexes, because an update may be either one item or an array of items. */
function matches(pattern: readonly string[], path: readonly string[]): boolean {
  const names = path.filter((part) => !isIndexSegment(part) && part !== "$writes");
  const anywhere = pattern[0] === "**";
  const parts = anywhere ? pattern.slice(1) : pattern;
  const at = anywhere ? names.length - parts.length : 0;
  if (at < 0 || names.length - at !== parts.length || isIndexSegment(path.at(-1))) return false;
  return parts.every((part, index) => part === "*" || part === names[at + index]);
}

/** Matches `[3]`, or `[3:]` for appended items, but not a property name such as `[email]`. */
function isIndexSegment(part = ""): boolean {
  return /^\[\d+:?\]$/.test(part);
}

function formatPath(path: readonly string[]): string {
  return path.map((part, index) => (isIndexSegment(part) || index === 0 ? part : `.${part}`)).join("");
}
