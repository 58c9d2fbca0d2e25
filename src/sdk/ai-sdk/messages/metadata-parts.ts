/** Builds the stream parts for `messageMetadata` from what an answer's model responses have stored. */
import { addCounts, type StepDetails, type StepUsage } from "../../../run/chat/chat-details.ts";

/** The parts of the AI SDK's stream that `messageMetadata` gets, with the fields that a chat stores. */
export type MetadataPart =
  | { readonly type: "start" }
  | {
      readonly type: "finish-step";
      readonly finishReason: string;
      readonly usage: StepUsage;
      readonly response: { readonly modelId: string; readonly timestamp: Date };
    }
  | { readonly type: "finish"; readonly finishReason: string; readonly totalUsage: StepUsage };

/** The type of the chunks, and the field of the history's messages, that carry parts to the handler. No page sees it. */
export const metadataPartsKey = "agentmatic.metadata-parts";

export function toStepPart({ usage, finishReason, modelId, atMs }: StepDetails): MetadataPart {
  return { type: "finish-step", finishReason, usage, response: { modelId, timestamp: new Date(atMs) } };
}

/** Returns no part for an answer without a stored step. */
export function toFinishParts(steps: readonly StepDetails[]): MetadataPart[] {
  const last = steps.at(-1);
  if (!last) return [];
  return [
    { type: "finish", finishReason: last.finishReason, totalUsage: steps.map(({ usage }) => usage).reduce(addCounts) },
  ];
}
