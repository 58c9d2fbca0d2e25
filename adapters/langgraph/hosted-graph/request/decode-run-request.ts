/**
 * Decodes what a run asks of a hosted graph. The service sends plain input, as for any graph. `fromLangGraph` sends
 * values in LangGraph's serializer under the keys that stored runs have had since release 0.1.
 */

import type { ResumeValues } from "../../../../src/engine/records/requests/resume-values.ts";
import { parseResumeRequest } from "../../../../src/engine/records/requests/resume-writes.ts";
import type { RuntimeContext } from "../../../../src/engine/scope/runtime-context.ts";
import { invalid } from "../../../../src/errors.ts";
import { isObject } from "../../../../src/run/request/field-validators.ts";
import { langgraphFeed } from "../../../../src/run/store/langgraph-thread-ids.ts";
import type { CompiledLangGraph } from "../compiled-graph-helpers.ts";
import { toWire, type WireValue } from "../values/wire-values.ts";
import type { HostedSettings } from "./decode-run-settings.ts";

/** The parts of a caller's Command other than `resume`. */
export interface LangGraphCommandFields {
  readonly update?: WireValue;
  readonly goto?: readonly (string | { readonly node: string; readonly args: WireValue })[];
}

export type InvocationInput =
  | { readonly kind: "input"; readonly input: WireValue }
  | ({ readonly kind: "command" } & LangGraphCommandFields)
  /** `turns` holds the `update` and `goto` that accompanied each resume value. */
  | { readonly kind: "resume"; readonly turns?: readonly LangGraphCommandFields[] }
  /** Runs no node, and only reports the pending interrupts. */
  | { readonly kind: "look" }
  /** Continues from the current checkpoint. */
  | { readonly kind: "go" };

export interface HostedRequest {
  readonly input: InvocationInput;
  readonly answers: ResumeValues;
}

const inputKinds: readonly unknown[] = ["input", "command", "resume", "look", "go"] satisfies InvocationInput["kind"][];

/** Decodes the input of a run that is not a state update. */
export async function decodeRunRequest(
  run: RuntimeContext,
  graph: CompiledLangGraph,
  { client }: HostedSettings,
): Promise<HostedRequest> {
  // The graph may have a channel of the same name, which plain input then refers to.
  const unwrap = (value: unknown) => (client || !(langgraphFeed in graph.channels) ? readFeed(value) : undefined);
  const given = run.input();
  if (run.request.kind === "input") {
    return { input: unwrap(given) ?? { kind: "input", input: await toWire(given) }, answers: { kind: "none" } };
  }
  const { answers, update, goto } = parseResumeRequest(given);
  const feed = unwrap(update);
  if (feed) return { input: feed, answers };
  const fields = await encodeCommandFields(update, goto);
  if (answers.kind !== "none") return { input: { kind: "resume", turns: [fields] }, answers };
  return { input: fields.update || fields.goto ? { kind: "command", ...fields } : { kind: "go" }, answers };
}

function readFeed(value: unknown): InvocationInput | undefined {
  const feed = isObject(value) ? value[langgraphFeed] : undefined;
  return isObject(feed) && inputKinds.includes(feed.kind) ? (feed as InvocationInput) : undefined;
}

/** @throws `InvalidArgument` if a target is neither a node name nor a `Send`. */
export async function encodeCommandFields(update: unknown, goto: unknown): Promise<LangGraphCommandFields> {
  const targets = [goto ?? []].flat().map(async (target: unknown) => {
    if (typeof target === "string") return target;
    if (isObject(target) && typeof target.node === "string")
      return { node: target.node, args: await toWire(target.args) };
    throw invalid("input.goto", "must contain only node names or Send objects");
  });
  return {
    ...(targets.length > 0 ? { goto: await Promise.all(targets) } : {}),
    ...(update === undefined || update === null ? {} : { update: await toWire(update) }),
  };
}
