/** Compares the parts of a step that is executed again with those that a reader already has. */
import type { StreamPart } from "../call-protocol.ts";
import type { Fields } from "../fields.ts";

/** A text, a reasoning or a tool input, as far as the reader has it. */
interface DeliveredText {
  readonly kind: string;
  readonly id: unknown;
  /** The end of the text, which the new execution has yet to repeat. */
  remainder: string;
  isClosed: boolean;
}

/** What is new in a part, or else whether the reader has it already or has something else in its place. */
type Comparison = StreamPart | "delivered" | "different";

export class RepeatedStep {
  /** Texts are matched by their order, because many providers give each response new IDs. */
  #unstartedTexts: DeliveredText[] = [];
  /** The texts that are being repeated, by their kind and new ID. */
  readonly #startedTexts: Map<string, DeliveredText> = new Map();
  readonly #otherParts: { readonly key: string; readonly mustRecur: boolean }[] = [];

  constructor(delivered: readonly StreamPart[]) {
    let isInStep = false;
    for (const part of delivered) {
      const { kind, phase, id, delta } = parseTextPart(part);
      const text = this.#unstartedTexts.findLast((each) => each.kind === kind && each.id === id);
      if (!kind) this.#otherParts.push({ key: keyOf(part), mustRecur: isInStep && !isTransient(part) });
      else if (phase === "start") this.#unstartedTexts.push({ kind, id, remainder: "", isClosed: false });
      else if (text && phase === "end") text.isClosed = true;
      else if (text) text.remainder += delta;
      isInStep ||= part.type === "start-step";
    }
  }

  compare(part: StreamPart): Comparison {
    const { kind, phase, id, delta } = parseTextPart(part);
    if (!kind) return this.#compareOtherPart(part);
    if (phase === "start") return this.#startText(kind, id) ?? part;
    const text = this.#startedTexts.get(`${kind} ${id}`);
    if (!text) return part;
    if (phase === "delta") return compareDelta(text, part, delta);
    this.#startedTexts.delete(`${kind} ${id}`);
    if (text.remainder !== "") return "different";
    return text.isClosed ? "delivered" : ({ ...part, id: text.id } as StreamPart);
  }

  #startText(kind: string, id: unknown): Comparison | undefined {
    const text = this.#unstartedTexts.shift();
    if (!text) return undefined;
    this.#startedTexts.set(`${kind} ${id}`, text);
    // The ID of a tool input is that of its call, so it cannot be translated.
    return text.kind === kind && (kind !== "tool-input" || text.id === id) ? "delivered" : "different";
  }

  #compareOtherPart(part: StreamPart): Comparison {
    // Parts that are rebuilt from a stored result have tool calls without streamed inputs.
    if (part.type === "tool-call")
      this.#unstartedTexts = this.#unstartedTexts.filter(
        ({ kind, id }) => kind !== "tool-input" || id !== part.toolCallId,
      );
    const key = keyOf(part);
    const position = this.#otherParts.findIndex((each) => each.key === key);
    if (position < 0) return part.type === "finish-step" && this.#hasUnrepeatedContent() ? "different" : part;
    this.#otherParts.splice(position, 1);
    return "delivered";
  }

  #hasUnrepeatedContent(): boolean {
    return (
      this.#unstartedTexts.length > 0 ||
      [...this.#startedTexts.values()].some(({ remainder }) => remainder !== "") ||
      this.#otherParts.some(({ mustRecur }) => mustRecur)
    );
  }
}

function compareDelta(text: DeliveredText, part: StreamPart, delta: string): Comparison {
  const { remainder, kind, id, isClosed } = text;
  const added = delta.slice(remainder.length);
  text.remainder = remainder.slice(delta.length);
  if (delta + text.remainder !== remainder + added || (isClosed && added !== "")) return "different";
  // An empty delta may carry provider metadata, such as the signature of a reasoning.
  if (added === "" && (isClosed || remainder !== "")) return "delivered";
  return { ...part, id, [kind === "tool-input" ? "delta" : "text"]: added } as StreamPart;
}

/** `kind` is undefined unless the part belongs to a text, a reasoning or a tool input. */
function parseTextPart(part: StreamPart): { kind?: string; phase?: string; id: unknown; delta: string } {
  const [, kind, phase] = /^(text|reasoning|tool-input)-(start|delta|end)$/.exec(part.type) ?? [];
  const { id, text, delta } = part as Fields;
  return { kind, phase, id, delta: String(text ?? delta) };
}

/** These parts are not stored, and are no content of their step. */
function isTransient(part: StreamPart): boolean {
  return ["raw", "ping", "error"].includes(part.type) || (part.type === "tool-result" && part.preliminary === true);
}

function keyOf(part: StreamPart): string {
  const { type, toolCallId, approvalId, id, url, file, preliminary, finishReason, rawValue } = part as Fields;
  const content = [url, (file as Fields | undefined)?.base64, finishReason, rawValue];
  return JSON.stringify([type, toolCallId ?? approvalId ?? id, preliminary, content]);
}
