/** Maps the stream modes of LangGraph clients to what a run must emit. */
import type { EventKind } from "../../../run/events/run-event.ts";
import { checkOneOf } from "../../../run/request/field-validators.ts";
import type { RequestFields } from "./request-fields.ts";

const streamModes = [
  "values",
  "updates",
  "messages",
  "messages-tuple",
  "custom",
  "events",
  "tasks",
  "checkpoints",
  "debug",
  "tools",
  "lifecycle",
];

export const allEventKinds: readonly EventKind[] = ["values", "updates", "checkpoints", "messages", "custom", "tasks"];

export function readStreamModes(fields: RequestFields): string[] | undefined {
  const modes = fields.strings("stream_mode") ?? [];
  for (const mode of modes) checkOneOf("stream_mode", mode, streamModes);
  return modes.length > 0 ? [...new Set(modes)] : undefined;
}

/**
 * Returns the run events from which these stream modes are built. `updates` replace tokens that were missed, `values`
 * supply `messages/complete`, and `custom` carries the chunks of hosted graphs.
 */
export function toEventKinds(modes: readonly string[]): EventKind[] {
  const wanted = ["updates", "custom", ...modes.map(toGraphMode), ...(modes.includes("messages") ? ["values"] : [])];
  return allEventKinds.filter((kind) => wanted.includes(kind));
}

/** The root graph's values and updates come from its commits, which survive a crash. */
export function toHostedModes(modes: readonly string[], subgraphs: boolean): string[] {
  const omitted = subgraphs ? ["lifecycle"] : ["lifecycle", "values", "updates"];
  return [...new Set(modes.map(toGraphMode))].filter((mode) => !omitted.includes(mode));
}

export function isMessagesMode(mode: string): boolean {
  return toGraphMode(mode) === "messages";
}

function toGraphMode(mode: string): string {
  return mode === "messages-tuple" ? "messages" : mode;
}
