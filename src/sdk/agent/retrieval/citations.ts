/** Resolves citation markers such as `[1]` to retrieved documents. */
import type { AgentMessage } from "../messages.ts";
import type { RetrievedDocument } from "./retriever-interface.ts";

/** A reference from an answer to a retrieved document. */
export interface Citation {
  /** The number used in the answer, which is a 1-based index into `documents`. */
  readonly mark: number;
  /** The ID of the cited document. */
  readonly id: string;
}

export interface CitedAnswer {
  readonly message: AgentMessage;
  /** The distinct citations, in order of first appearance. */
  readonly citations: readonly Citation[];
  /** Numbers that match no document. They are removed from the answer unless they look like an index (`items[0]`). */
  readonly unknownMarks: readonly number[];
}

/** Matches `[1]` and lists such as `[1, 2]`. */
const citationPattern = /[ \t]?\[(\d{1,6}(?:\s*[,;]\s*\d{1,6})*)\]/g;
/** Matches fenced code blocks (even unclosed ones) and inline code, where brackets are not citations. */
const codePattern = /(```[\s\S]*?(?:```|$)|(?<=^|\n)[ \t]*~~~[\s\S]*?(?:\n[ \t]*~~~|$)|`[^`\n]*`)/;

/** Collects the citations in an answer and removes markers that match no document. */
export function resolveCitations(answer: AgentMessage, documents: readonly RetrievedDocument[]): CitedAnswer {
  const citations = new Map<number, Citation>();
  const unknown = new Set<number>();
  const recordMark = (mark: number): boolean => {
    const document = documents[mark - 1];
    if (document) citations.set(mark, citations.get(mark) ?? { mark, id: document.id });
    else unknown.add(mark);
    return document !== undefined;
  };
  const removeUnknownMarks = (text: string): string => {
    let indexEnd = -1;
    return text.replaceAll(citationPattern, (match, list: string, offset: number) => {
      const marks = list.split(/[,;]/).map(Number);
      const validMarks = marks.filter(recordMark);
      // An index (`items[7]`) looks the same as a citation (`degrees[7]`), so report it but leave the text unchanged.
      const mayBeIndex = match.startsWith("[") && (offset === indexEnd || /\w/.test(text.charAt(offset - 1)));
      if (mayBeIndex) indexEnd = offset + match.length;
      if (mayBeIndex || validMarks.length === marks.length) return match;
      return validMarks.length === 0 ? "" : match.replace(list, validMarks.join(", "));
    });
  };
  const outsideCode = (text: string): string =>
    text
      .split(codePattern)
      .map((segment, index) => (index % 2 === 0 ? removeUnknownMarks(segment) : segment))
      .join("");
  const content = (answer.content as readonly { readonly type: string; readonly text?: string }[]).map((part) =>
    part.type === "text" ? { ...part, text: outsideCode(part.text ?? "") } : part,
  );
  const message = { ...answer, content } as AgentMessage;
  return { message, citations: [...citations.values()], unknownMarks: [...unknown] };
}
