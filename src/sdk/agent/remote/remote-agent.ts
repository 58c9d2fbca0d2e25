import { mapRunOutput } from "../../run-handle/open-run.ts";
import type { RunOwnerOptions, SubmittedRun } from "../../run-handle/submitted-run.ts";
import type { CompiledGraph } from "../../state-graph/compiled-graph.ts";
import type { InvokeConfig, SubmitOptions, ThreadConfig } from "../../state-graph/config/invoke-config.ts";
import type { StateSnapshot } from "../../state-graph/results/state-snapshot.ts";
import type {
  StreamChunk,
  StreamData,
  StreamModes,
  TypedStreamConfig,
} from "../../state-graph/results/stream-chunk-types.ts";
import { openGraph, type RemoteGraphOf } from "../../url-client/connect-graph.ts";
import type { ServerOptions } from "../../url-client/server-connection.ts";
import {
  type AgentInput,
  type AgentResult,
  type NewAgentInput,
  readInput,
  toAgentResult,
} from "../agent-input-and-result.ts";
import type { AgentChannels } from "../react-agent.ts";
import { type TextUpdate, toTextUpdates } from "../stream-text.ts";
import { findApprovals, type PendingApproval } from "../tools/approval.ts";

/** The methods of a deployed agent that work through a URL. A supervisor or retrieval agent's type is that of `graph`. */
export type RemoteAgentOf<Deployed> = Deployed extends { readonly graph: infer Graph; readonly streamText: unknown }
  ? Pick<Deployed, Exclude<keyof RemoteAgent, "graph"> & keyof Deployed> & { readonly graph: RemoteGraphOf<Graph> }
  : Omit<RemoteAgent, "graph"> & { readonly graph: RemoteGraphOf<Deployed> };

/**
 * Returns an agent, supervisor or retrieval agent that `agentmatic serve` provides. It needs only `fetch`, and does nothing
 * between calls, so its process may be frozen or killed at any time. It is the same as `Agent.connect` with a `url`.
 *
 * @throws `InvalidArgument` for an invalid option, `Unauthenticated` or `PermissionDenied` for the token, and `NotFound` if
 * no worker has registered the agent. A server that cannot be reached is reported by each later call instead.
 * @example
 * ```ts
 * import type { support } from "./agents.ts";
 * const agent = await connect<typeof support>("support", { url, token });
 * ```
 */
export async function connect<Deployed extends { readonly name: string } = RemoteAgent>(
  name: string,
  options: ServerOptions,
): Promise<RemoteAgentOf<Deployed>> {
  const graph = await openGraph(name, options, "agent");
  return new RemoteAgent(graph as unknown as RemoteAgent["graph"]) as unknown as RemoteAgentOf<Deployed>;
}

/** An agent behind a URL. Its methods behave like those of `Agent`. */
export class RemoteAgent {
  readonly graph: RemoteGraphOf<CompiledGraph<AgentChannels>>;

  constructor(graph: RemoteGraphOf<CompiledGraph<AgentChannels>>) {
    this.graph = graph;
  }

  get name(): string {
    return this.graph.name;
  }

  async invoke(input: AgentInput, config: InvokeConfig = {}): Promise<AgentResult> {
    return toAgentResult(await this.graph.invoke(readInput(input), config));
  }

  async submit(input: NewAgentInput, options: SubmitOptions = {}): Promise<SubmittedRun<AgentResult>> {
    return mapRunOutput(await this.graph.submit(readInput(input) as never, options), toAgentResult<undefined>);
  }

  run(id: string, options?: RunOwnerOptions): SubmittedRun<AgentResult> {
    return mapRunOutput(this.graph.run(id, options), toAgentResult<undefined>);
  }

  stream<const Mode extends StreamModes = "updates", const Subgraphs extends boolean = false>(
    input: AgentInput,
    config: TypedStreamConfig<Mode, Subgraphs> = {},
  ): AsyncGenerator<StreamChunk<StreamData<AgentChannels>, Mode, Subgraphs>, void> {
    return this.graph.stream(readInput(input), config);
  }

  streamText(input: AgentInput, config: InvokeConfig = {}): AsyncGenerator<TextUpdate, void> {
    return toTextUpdates(this.stream(input, { ...config, streamMode: ["messages", "updates"], subgraphs: false }));
  }

  async getState(
    config: ThreadConfig,
    options?: { subgraphs?: boolean },
  ): Promise<(StateSnapshot<AgentChannels> & { readonly approvals: readonly PendingApproval[] }) | undefined> {
    const state = await this.graph.getState(config, options);
    return state && { ...state, approvals: findApprovals(state.interrupts) };
  }

  signal(...args: Parameters<CompiledGraph["signal"]>): ReturnType<CompiledGraph["signal"]> {
    return this.graph.signal(...args);
  }
}
