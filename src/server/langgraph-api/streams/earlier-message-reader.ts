import type { JoinedEvent, JoinFrame } from "../../../run/api/runs-api.ts";
import { findMessages, toClientValues } from "../graphs/message-conversion.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreNotFound } from "../request/api-errors.ts";
import { recordIdOf } from "../runs/client-runs.ts";
import type { FoundRun } from "../runs/find-runs.ts";

/**
 * Finds the messages that precede a stream, which must not be streamed if a node returns the whole conversation. It reads
 * the state at most once. Subscribing to `values` instead would transfer the conversation at every superstep.
 */
export class EarlierMessageReader {
  readonly #call: ApiCall;
  readonly #run: FoundRun;
  #hasState = false;

  constructor(call: ApiCall, run: FoundRun) {
    this.#call = call;
    this.#run = run;
  }

  /** Returns their IDs for the first update with messages, unless the stream has included the state. Otherwise returns none. */
  async readIds(frame: JoinFrame): Promise<string[]> {
    if (this.#hasState || frame.type === "end" || frame.ns !== "" || frame.seq === 0) return [];
    if (frame.kind === "values") this.#hasState = true;
    if (frame.kind !== "updates" || this.#idsIn(frame.data).length === 0) return [];
    this.#hasState = true;
    const [{ threadId }, runId] = [this.#run, recordIdOf(this.#run)];
    const checkpointId = await this.#call.findCheckpointBeforeUpdate({ threadId, runId, seq: frame.seq });
    if (!checkpointId) return [];
    const state = await this.#call.runs.getState({ threadId, checkpointId }).catch(ignoreNotFound);
    return state ? this.#idsIn(state.values) : [];
  }

  #idsIn(values: JoinedEvent["data"]): string[] {
    return findMessages(toClientValues(this.#call.graphs.get(this.#run.graph.name), values)).map(({ id }) => id);
  }
}
