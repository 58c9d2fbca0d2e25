/** Reports missing events to a stream whose format has no `gap` event. */

import { AgentmaticError } from "../../../errors.ts";
import type { Logger } from "../../../ports.ts";
import type { StreamFormat } from "./stream-chunks.ts";

/** Missing tokens corrupt the text that the caller has assembled, so they are an error. Other gaps are logged. */
export function reportGap({ modes }: StreamFormat, runId: string, logger: Logger): void {
  if (modes.has("messages")) throw missingTokensError(runId);
  logger.log("warn", "Stream events may be missing; pass a list as streamMode to receive gap events", { runId });
}

function missingTokensError(runId: string): AgentmaticError {
  const text = `Run ${runId} has ended and its state is saved, but some of its tokens may be missing from this stream. Read the answer with getState(), or use streamMode: ["messages"] to handle gap events yourself.`;
  return new AgentmaticError("DataLoss", text, { details: { runId, reason: "gap" } });
}
