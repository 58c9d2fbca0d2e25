/** Rebuilds the SDK's result objects and stream parts from a call's stored result. */
import type { CallResult, StreamPart } from "../call-protocol.ts";
import type { Fields } from "../fields.ts";
import { restoreLocalFields } from "../local-fields.ts";
import { unwrap } from "../recording/call-recorder.ts";
import type { SdkInternals } from "./probe-sdk.ts";

export interface RestoreOptions extends SdkInternals {
  /** Undefined if the agent's code is not in this process. */
  readonly settings: Fields | undefined;
}

/** Returns a `GenerateTextResult`. */
export function restoreResult(stored: CallResult, options: RestoreOptions): Fields {
  const { output, initialParts: _parts, callbackKeys: _keys, steps, ...fields } = stored;
  return Object.create(options.resultPrototype, {
    ...Object.getOwnPropertyDescriptors({ ...fields, steps: steps.map((step) => restoreStep(step, options)) }),
    output: { get: () => unwrap(output) },
  });
}

/** Gives the steps in a callback's event their getters, such as `text`. */
export function restoreEvent(event: Fields, options: RestoreOptions): Fields {
  if (!Array.isArray(event.steps))
    return "finishReason" in event ? restoreStep(event, options) : restoreLocalFields(event, options.settings);
  const steps = event.steps.map((step) => restoreStep(step, options));
  return restoreLocalFields(
    { ...event, steps, ...("finalStep" in event && { finalStep: steps.at(-1) }) },
    options.settings,
  );
}

/** Puts the raw input of a call that needs approval back under the SDK's symbol. */
export function restorePart(part: StreamPart, { rawInputKey }: RestoreOptions): StreamPart {
  if (part.type !== "tool-approval-request" || !("inputSchemaInput" in part) || !rawInputKey) return part;
  const { inputSchemaInput: value, ...request } = part;
  return { ...request, toolCall: Object.defineProperty({ ...part.toolCall }, rawInputKey, { value }) };
}

/** Returns the parts of a stream with this result, for a reader that has missed some. */
export function toStreamParts(result: CallResult): StreamPart[] {
  const { initialParts, steps, finishReason, rawFinishReason, stoppedBy, totalUsage } = result;
  const parts = steps.flatMap(({ content, request, warnings, ...step }, stepNumber) => {
    const { finishReason, rawFinishReason, usage, performance, providerMetadata } = step;
    const { messages, ...response } = step.response as { readonly messages: readonly Fields[] };
    return [
      { type: "start-step", request, warnings },
      ...(content as Fields[]).flatMap((part, index) => toContentParts(part, `${stepNumber}-${index}`, messages)),
      { type: "finish-step", finishReason, rawFinishReason, usage, performance, providerMetadata, response },
    ];
  });
  return [
    ...initialParts,
    ...parts,
    { type: "finish", finishReason, rawFinishReason, stoppedBy, totalUsage },
  ] as StreamPart[];
}

function toContentParts(part: Fields, id: string, messages: readonly Fields[]): Fields[] {
  const { type, text, providerMetadata, approved, toolCall } = part;
  if (type === "tool-approval-response" && !approved) {
    const { toolCallId, toolName } = toolCall as Fields;
    return [part, { type: "tool-output-denied", toolCallId, toolName }];
  }
  if (type === "tool-approval-request") {
    const request = messages
      .flatMap(({ content }) => content as Fields[])
      .find(({ approvalId }) => approvalId === part.approvalId);
    if (request && "inputSchemaInput" in request) return [{ ...part, inputSchemaInput: request.inputSchemaInput }];
  }
  if (type !== "text" && type !== "reasoning") return [part];
  return [
    { type: `${type}-start`, id },
    { type: `${type}-delta`, id, text },
    { type: `${type}-end`, id, providerMetadata },
  ];
}

function restoreStep(step: Fields, { settings, stepPrototype }: RestoreOptions): Fields {
  if (Object.getPrototypeOf(step) !== Object.prototype) return step;
  return Object.setPrototypeOf(restoreLocalFields(step, settings), stepPrototype);
}
