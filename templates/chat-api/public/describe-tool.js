const running = { tone: "running", label: "Running" };
const rejected = { tone: "", label: "Rejected" };
const states = {
  "approval-requested": { tone: "waiting", label: "Needs approval" },
  "output-available": { tone: "done", label: "Done" },
  "output-error": { tone: "failed", label: "Failed" },
  "output-denied": rejected,
};

/** Returns what a card shows of a message's tool part: its name, its state, and its arguments and result as pairs of text. */
export function describeTool(part) {
  const { type = "tool", toolName, state, approval, input, output, errorText } = part;
  const { tone, label } = states[state] ?? (approval?.approved === false ? rejected : running);
  const fields = [...Object.entries(input ?? {}), ["result", errorText ?? output]]
    .filter(([, value]) => value !== undefined)
    .map(([name, value]) => [name, typeof value === "string" ? value : JSON.stringify(value)]);
  return { name: toolName ?? type.replace(/^tool-/, ""), tone, label, fields };
}
