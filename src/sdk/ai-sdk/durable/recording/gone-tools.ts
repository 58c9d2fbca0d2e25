/** Stands in for the tools that a call refers to but no longer has, as after a deploy or the outage of a tool server. */
import type { ModelMessage } from "ai";
import type { Fields } from "../fields.ts";
import type { AiSdk } from "../load-ai-sdk.ts";
import type { CallRecorder } from "./call-recorder.ts";

export interface GoneTool {
  readonly name: string;
  readonly isDynamic?: boolean | undefined;
  readonly hasModelOutput?: boolean;
}

/** The stand-in fails if it is really called. No model may be offered it. */
export function createStandIn({ name, isDynamic, hasModelOutput }: GoneTool, sdk: AiSdk): Fields {
  const refuse = async () => {
    throw new Error(`The tool "${name}" is no longer available.`);
  };
  return {
    inputSchema: sdk.jsonSchema({}),
    execute: refuse,
    ...(isDynamic && { type: "dynamic" }),
    ...(hasModelOutput && { toModelOutput: refuse }),
  };
}

/** The SDK skips an approved call of a missing tool, and then refuses its own prompt, because that call has no result. */
export function withApprovedGoneTools(settings: Fields, recorder: CallRecorder): Fields {
  const tools = (settings.tools ?? {}) as Fields;
  const gone = listApprovedTools(settings.messages ?? settings.prompt).filter((name) => !Object.hasOwn(tools, name));
  if (gone.length === 0) return settings;
  recorder.hiddenTools = [...recorder.hiddenTools, ...gone];
  const standIns = gone.map((name) => [name, createStandIn({ name }, recorder.options.sdk)]);
  return { ...settings, tools: { ...tools, ...Object.fromEntries(standIns) } };
}

/** As in the SDK, only the decisions in the last message count. The SDK has yet to validate the messages. */
function listApprovedTools(prompt: unknown): string[] {
  const messages = (Array.isArray(prompt) ? prompt : []) as ModelMessage[];
  const partsOf = (message: ModelMessage | undefined) =>
    (Array.isArray(message?.content) ? message.content : []) as unknown as (Fields | undefined)[];
  const approved = new Set(partsOf(messages.at(-1)).flatMap((part) => (part?.approved ? [part.approvalId] : [])));
  if (approved.size === 0) return [];
  const parts = messages.flatMap(partsOf);
  const requests = parts.filter((part) => part?.type === "tool-approval-request" && approved.has(part.approvalId));
  const callIds = new Set(requests.map((request) => request!.toolCallId));
  return parts.flatMap((part) =>
    part?.type === "tool-call" && !part.providerExecuted && callIds.has(part.toolCallId) ? String(part.toolName) : [],
  );
}
