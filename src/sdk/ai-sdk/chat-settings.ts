import { invalid } from "../../errors.ts";
import { checkCount, checkOneOf } from "../../run/request/field-validators.ts";
import type { Visibility } from "./messages/ui-parts.ts";

/** The options of `chatHandler` that decide how a conversation behaves. They are plain data. */
export interface ChatSettings extends Visibility {
  readonly replayFinished: boolean;
  readonly maxWaitMs: number;
  readonly keepStoppedText: boolean;
  readonly steering: boolean;
  readonly keepStaffApprovals: boolean;
}

const defaultMaxWaitMs = 5_000;
const longestMaxWaitMs = 86_400_000;
const visibilityNames = [
  "sendReasoning",
  "sendToolErrors",
  "sendSubagents",
  "toolOutput",
  "sendMetadataParts",
] as const;

/** Applies the defaults, and drops every other option. Throws `InvalidArgument`. */
export function readChatSettings(options: Partial<ChatSettings>): ChatSettings {
  const { maxWaitMs = defaultMaxWaitMs, keepStoppedText = true, steering = false, keepStaffApprovals = true } = options;
  checkCount("maxWaitMs", maxWaitMs, 0, longestMaxWaitMs);
  const flags = { keepStoppedText, steering, keepStaffApprovals };
  for (const [name, value] of Object.entries(flags))
    if (typeof value !== "boolean") throw invalid(name, "must be true or false");
  checkOneOf("toolOutput", options.toolOutput, ["model", "result"]);
  const visibility = Object.fromEntries(visibilityNames.map((name) => [name, options[name]]));
  return { ...visibility, ...flags, maxWaitMs, replayFinished: Boolean(options.replayFinished) };
}
