// The page's wording for tool calls and failures.

const running = { tone: "running", label: "Running" };
const rejected = { tone: "", label: "Rejected" };
const states = {
  "approval-requested": { tone: "waiting", label: "Needs approval" },
  "output-available": { tone: "done", label: "Done" },
  "output-error": { tone: "failed", label: "Failed" },
  "output-denied": rejected,
};
/** A call whose answer was stopped, or has failed, before it had a result. */
const outcomes = {
  unknown: { tone: "waiting", label: "May have taken effect" },
  "not-executed": { tone: "", label: "Not run" },
};

/** The server's own messages and error codes are meant for developers. */
const refusals = {
  Conflict: "The chat had changed meanwhile, so that had no effect.",
  AlreadyExists: "The chat had changed meanwhile, so that had no effect.",
  PermissionDenied: "You do not have access to this chat.",
  ResourceExhausted: "That message is too large, or too many are waiting.",
};

export const loadFailureText = "The chat did not load.";

/**
 * Returns what a card shows of a message's tool part: its name, its state, and its arguments and result as pairs of text.
 * `delivery` is `sending` or `unsent` until the server has the message's decisions.
 */
export function describeTool(part, message, delivery) {
  const { type, toolName, state, input, output, errorText, toolMetadata } = part;
  const isDecided = state === "approval-responded";
  const outcome = outcomes[toolMetadata?.outcome];
  const { tone, label } = isDecided ? describeDecision(part, message, delivery) : (outcome ?? states[state] ?? running);
  const fields = [...Object.entries(input ?? {}), ["result", outcome ? undefined : (errorText ?? output)]]
    .filter(([, value]) => value !== undefined)
    .map(([name, value]) => [name, typeof value === "string" ? value : JSON.stringify(value)]);
  const isUnsent = isDecided && delivery === "unsent";
  return { name: toolName ?? type.replace(/^tool-/, ""), tone, label, fields, isUnsent };
}

function describeDecision({ approval }, { parts }, delivery) {
  const decision = approval.approved ? "Approval" : "Rejection";
  if (delivery === "unsent") return { tone: "failed", label: `${decision} not sent` };
  // The decisions of one step are sent together.
  if (parts.some(({ state }) => state === "approval-requested"))
    return { tone: "", label: `${decision} waits for the rest` };
  if (delivery) return { tone: "", label: "Sending…" };
  return approval.approved ? running : rejected;
}

export function describeFailure({ runId }) {
  return `The assistant could not finish its answer. Reference: ${runId}`;
}

/**
 * Returns the text of the status line. `error` is the chat's own, which has a code if the server has refused a request.
 * `stopState` is `stopping` or `failed` after a click on Stop.
 */
export function describeStatus({ isOffline, isStale = false, hasLostDecision = false }, error, stopState) {
  const stop = { stopping: " Stopping…", failed: " The answer was not stopped." }[stopState] ?? "";
  if (isOffline) return `The connection was lost. Reconnecting…${stop}`;
  if (isStale) return `The chat could not be updated. Trying again…${stop}`;
  if (stop) return stop.trim();
  if (hasLostDecision) return refusals.Conflict;
  if (!error?.code || error.code === "Unavailable") return "";
  return refusals[error.code] ?? "Something went wrong on our side. Try it again.";
}
