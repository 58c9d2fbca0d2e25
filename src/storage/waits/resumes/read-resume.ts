/** Tells a resume from new input, and reads what admission needs to know of it. The engine validates it. */

import type { RunSpec } from "../../../run/run-record.ts";
import { langgraphFeed } from "../../../run/store/langgraph-thread-ids.ts";
import { decodeValue, encodeValue } from "../../checkpoint/codec/state-codec.ts";
import { isHosted } from "./inherit-context.ts";
import { decodeSettings } from "./inherit-options.ts";

export interface Resume {
  readonly answer?: { readonly kind?: string; readonly value?: unknown; readonly values?: unknown };
  /** Whether it has a Command's `update` or `goto`. */
  readonly redirects: boolean;
}

/** The first bytes of the input that `fromLangGraph` sends for `null`, and for a Command without an answer. */
const hostedResumes = ["go", "command"].map((kind) =>
  encodeValue({ [langgraphFeed]: { kind } }).slice(0, -"}}".length),
);

/** Whether the request is a resume. A hosted graph's can have the kind `input`. */
export function continuesWork(request: Pick<RunSpec, "kind" | "input" | "settings">): boolean {
  if (request.kind !== "input") return request.kind === "resume";
  // Comparing bytes spares decoding every input.
  const matches = hostedResumes.some((prefix) => prefix.every((byte, index) => byte === request.input[index]));
  return matches && isHosted(decodeSettings(request).context);
}

export function readResume({ kind, input }: Pick<RunSpec, "kind" | "input">): Resume {
  if (kind === "input")
    return { redirects: (decodeValue(input) as { feed: { kind: string } }).feed.kind === "command" };
  type Answers = NonNullable<Resume["answer"]>;
  const request = (decodeValue(input) ?? {}) as Answers & { answers?: Answers; update?: unknown; goto?: unknown[] };
  const answer = request.answers ?? request;
  const redirects = request.update !== undefined || Boolean(request.goto?.length);
  return answer.kind === "none" ? { redirects } : { answer, redirects };
}

/** A Command without an answer is new input, which must not run with another person's identity and credentials. */
export function mayContinue(previous: RunSpec, spec: RunSpec, { answer, redirects }: Resume): boolean {
  return (
    previous.graph.name === spec.graph.name && (answer !== undefined || !redirects || actsForOwner(previous, spec))
  );
}

/** A request that names no owner comes from the application or an operator, and acts for the owner. */
export function actsForOwner(previous: RunSpec, { caller = previous.caller, user = previous.user }: RunSpec): boolean {
  return caller === previous.caller && user === previous.user;
}
