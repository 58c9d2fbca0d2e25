/** Converts the options and the preview of a retry. */
import type { DiscardedCall, RetryFrom, RetryOptions, RetryPreview } from "../../../run/api/retry-api.ts";
import type * as wire from "../gen/agentmatic/v1/service_pb.ts";

export function retryOptionsFromWire(message: wire.PreviewRetryRequest | wire.RetryFromRequest): RetryOptions {
  return {
    from: message.from && callSelectorFromWire(message.from),
    siblings: message.siblings as RetryOptions["siblings"],
    confirm: "confirm" in message ? message.confirm : undefined,
  };
}

export function callSelectorFromWire({ name, id, index, within }: wire.CallSelector): RetryFrom {
  return {
    name,
    ...(id !== undefined && { id }),
    ...(index !== undefined && { index }),
    ...(within && { within: callSelectorFromWire(within) }),
  };
}

export function retryPreviewFromWire(message: wire.PreviewRetryResponse): RetryPreview {
  const { siblingCount, cleanedUp, needsConfirm, confirm, finalFailure, unknownOutcomes } = message;
  const discarded = message.discarded.map(({ name, id, status, newKey, afterFailure }) => ({
    ...(name !== undefined && { name }),
    ...(id !== undefined && { id }),
    status: status as DiscardedCall["status"],
    newKey,
    ...(afterFailure && { afterFailure }),
  }));
  const unknown = unknownOutcomes.length > 0 && { unknownOutcomes };
  const preview = { discarded, siblingCount, cleanedUp, needsConfirm, confirm, ...unknown };
  if (!finalFailure) return preview;
  const { name, from } = finalFailure;
  return { ...preview, finalFailure: { name, ...(from && { from: callSelectorFromWire(from) }) } };
}
