/** Summarizes what the sub-agents of an answer are doing, for the tool calls that run them. */
import { AgentMessageTracker } from "../../../storage/feed/agent-message-tracker.ts";

/** The preliminary output of a tool call that runs a sub-agent. Each one replaces the previous. */
export interface SubagentProgress {
  /** The name of the agent that is writing. */
  readonly agent: string;
  /** The last 2,000 characters of the sub-agent's current response. */
  readonly text: string;
  /** The tools that this response calls. */
  readonly tools: readonly string[];
}

/** Every update repeats the text, so its length must be limited. */
const maxTextChars = 2_000;

/** Summarizes the parts of a response, whether it is stored or still a draft. */
export function toSubagentProgress(
  agent: string,
  parts: readonly { readonly type: string; readonly text?: string; readonly toolName?: string }[] = [],
): SubagentProgress {
  const text = parts.reduce((joined, part) => (part.type === "text" ? joined + part.text : joined), "");
  const tools = parts.flatMap(({ type, toolName = [] }) => (type === "tool-call" ? toolName : []));
  return { agent, text: text.slice(-maxTextChars), tools };
}

export class SubagentProgressTracker {
  readonly #tracker: AgentMessageTracker<never> = new AgentMessageTracker();
  readonly #write: (toolCallId: string, progress: SubagentProgress) => void;
  /** The latest agent of each tool call. */
  readonly #agents: Map<string, string> = new Map();

  constructor(write: (toolCallId: string, progress: SubagentProgress) => void) {
    this.#write = write;
  }

  apply(toolCallId: string, agent: string, chunk: unknown, attempt: number): void {
    this.#agents.set(toolCallId, agent);
    for (const update of this.#tracker.apply(chunk, attempt)) {
      if ("chunk" in update && update.chunk.type !== "text-delta" && update.chunk.type !== "tool-input-start") continue;
      this.#write(toolCallId, toSubagentProgress(agent, this.#tracker.drafts.get(update.id)));
    }
  }

  gap(attempt: number): void {
    this.#tracker.gap(attempt);
  }

  retract(): void {
    for (const [toolCallId, agent] of this.#agents) this.#write(toolCallId, toSubagentProgress(agent));
    this.clear();
  }

  clear(): void {
    this.#tracker.endStep();
    this.#agents.clear();
  }
}
