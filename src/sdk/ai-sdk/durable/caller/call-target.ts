import type { CompiledGraph } from "../../../state-graph/compiled-graph.ts";
import type { InvokeConfig } from "../../../state-graph/config/invoke-config.ts";
import type { DurableUserOption } from "../durable-agent.ts";
import type { ThreadMessage } from "../execution/thread-messages.ts";
import type { StreamSource } from "./create-stream-result.ts";

/** The agent that a call is made to. */
export interface CallTarget extends DurableUserOption {
  readonly graph: {
    readonly name: string;
    invoke(input: never, config: InvokeConfig): Promise<unknown>;
    stream(input: never, config: InvokeConfig & { streamMode: ("custom" | "updates")[] }): AsyncIterable<unknown>;
    getState(
      config: InvokeConfig,
    ): Promise<{ readonly values: { readonly messages?: readonly ThreadMessage[] } } | undefined>;
    /** A graph behind a URL lacks it. */
    readonly openThread?: CompiledGraph["openThread"];
  };
  /** Where runs execute. With `memory`, they are not stored. */
  readonly location: "memory" | "local" | "remote";
  readonly settings: StreamSource["settings"];
}
