/** Applies the writes of a superstep to the channels. */
import { AgentmaticError } from "../../errors.ts";
import { describeLocation } from "../../run/errors/error-location.ts";
import { discardIfPromise } from "../../util/discard-if-promise.ts";
import { isOverwrite } from "../graph/command.ts";
import type { Plan } from "../graph/execution-plan.ts";
import { absent, type Channel } from "../graph/state/channels.ts";

export type Values = Readonly<Record<string, unknown>>;

interface CollectedWrites {
  readonly updates: unknown[];
  readonly nodes: string[];
}

export class ChannelWriter {
  /** The updated state. The original state object is never mutated. */
  readonly values: Record<string, unknown>;
  /** Channels that were written or cleared. May contain duplicates. */
  changed: string[] = [];
  readonly #plan: Plan;
  /** The node that wrote each last-value channel in this superstep. */
  readonly #writers: Map<string, string> = new Map();
  #overwritten: Set<string> | undefined;
  /** Buffered writes to channels that receive all of a superstep's updates at once. */
  #collected: Map<string, CollectedWrites> | undefined;

  constructor(plan: Plan, from: Values) {
    this.#plan = plan;
    this.values = { ...from };
  }

  /** Throws `InvalidGraph` for an unknown channel and for two writers of a last-value channel, naming the nodes. */
  write(node: string, name: string, value: unknown): void {
    const channel = this.#plan.channels.get(name);
    if (!channel) throw unknownChannelError(this.#plan, node, name);
    if (channel.kind === "last") this.#replace(node, name, value);
    else if (channel.kind === "reduce") this.#reduce(node, name, channel, value);
    else this.#collect(node, name, value);
    this.#markChanged(name);
  }

  /** Applies the buffered writes. */
  fold(): this {
    if (!this.#collected) return this;
    for (const [name, written] of this.#collected) this.#fold(name, this.#plan.channels.get(name)!, written);
    this.#collected = undefined;
    return this;
  }

  /** Starts a new group of writes that does not conflict with the previous ones, as if a new superstep had begun. */
  nextGroup(): this {
    this.#writers.clear();
    this.#overwritten = undefined;
    return this.fold();
  }

  /** Ends the superstep and resets the ephemeral channels that were not written. */
  end(): this {
    this.fold();
    for (const name of this.#plan.resting) this.#resetIfUnwritten(name);
    return this;
  }

  #markChanged(name: string): void {
    if (this.changed.at(-1) !== name) this.changed.push(name);
  }

  #resetIfUnwritten(name: string): void {
    if (this.changed.includes(name) || !Object.hasOwn(this.values, name)) return;
    const { rest } = this.#plan.channels.get(name)!;
    this.#set(
      name,
      this.#call(name, [], () => rest!(this.values[name])),
    );
  }

  #replace(node: string, name: string, value: unknown): void {
    const other = this.#writers.get(name);
    if (other !== undefined) throw concurrentWriteError(this.#plan, name, other, node);
    this.#writers.set(name, node);
    this.values[name] = value;
  }

  #reduce(node: string, name: string, channel: Channel<unknown, unknown>, update: unknown): void {
    if (isOverwrite(update)) {
      if (this.#overwritten?.has(name)) throw duplicateOverwriteError(this.#plan, name, node);
      this.#overwritten ??= new Set();
      this.#overwritten.add(name);
      this.values[name] = update.__overwrite__;
    } else if (!this.#overwritten?.has(name)) {
      this.values[name] = Object.hasOwn(this.values, name) ? this.#callReducer(node, name, channel, update) : update;
    }
  }

  #callReducer(node: string, name: string, channel: Channel<unknown, unknown>, update: unknown): unknown {
    try {
      return rejectPromise(channel.reduce!(this.values[name], update));
    } catch (thrown) {
      throw this.#channelError(name, [node], thrown);
    }
  }

  #collect(node: string, name: string, update: unknown): void {
    this.#collected ??= new Map();
    const written = this.#collected.get(name);
    if (!written) {
      this.#collected.set(name, { updates: [update], nodes: [node] });
      return;
    }
    written.updates.push(update);
    // The tasks of one node are adjacent, so comparing with the last name avoids duplicates.
    if (written.nodes.at(-1) !== node) written.nodes.push(node);
  }

  #fold(name: string, channel: Channel<unknown, unknown>, { updates, nodes }: CollectedWrites): void {
    const current = Object.hasOwn(this.values, name) ? this.values[name] : absent;
    if (!channel.fold)
      throw new AgentmaticError(
        "InvalidGraph",
        `graph "${this.#plan.name}": channel "${name}" has no fold function to combine its updates; create it with a built-in channel factory`,
      );
    this.#set(
      name,
      this.#call(name, nodes, () => channel.fold!(current, updates)),
    );
  }

  #set(name: string, value: unknown): void {
    if (value !== absent && this.values[name] === value && Object.hasOwn(this.values, name)) return;
    this.#markChanged(name);
    if (value === absent) delete this.values[name];
    else this.values[name] = value;
  }

  #call(name: string, nodes: readonly string[], work: () => unknown): unknown {
    try {
      return rejectPromise(work());
    } catch (thrown) {
      throw this.#channelError(name, nodes, thrown);
    }
  }

  /** Builds the error for a channel that rejected a write from one of `nodes`. */
  #channelError(name: string, nodes: readonly string[], thrown: unknown): AgentmaticError {
    const error = AgentmaticError.from(thrown);
    const location = `${describeLocation(this.#plan, nodes)}, channel "${name}"`;
    const options = { cause: thrown, details: { channel: name } };
    if (AgentmaticError.is(thrown, "InvalidGraph", "InvalidArgument")) {
      return new AgentmaticError("InvalidGraph", `${location}: ${error.message}`, options);
    }
    return new AgentmaticError("NodeFailed", `${location}: its reducer threw: ${error.message}`, options);
  }
}

function rejectPromise(value: unknown): unknown {
  if (!discardIfPromise(value)) return value;
  throw new AgentmaticError("InvalidGraph", "its reducer returned a promise but must be synchronous");
}

export function unknownChannelError(plan: Plan, node: string, channel: string): AgentmaticError {
  const message = `graph "${plan.name}", node "${node}": wrote "${channel}", which is not a state channel; add it to the state schema or remove it from the update`;
  return new AgentmaticError("InvalidGraph", message, { details: { node, channel } });
}

function concurrentWriteError(plan: Plan, channel: string, first: string, second: string): AgentmaticError {
  const message = `graph "${plan.name}": nodes "${first}" and "${second}" both wrote "${channel}" in one superstep; a channel with several writers needs a reducer`;
  return new AgentmaticError("InvalidGraph", message, { details: { channel, node: second } });
}

function duplicateOverwriteError(plan: Plan, channel: string, node: string): AgentmaticError {
  const message = `graph "${plan.name}", node "${node}": overwrote "${channel}", but a channel accepts only one Overwrite per superstep`;
  return new AgentmaticError("InvalidGraph", message, { details: { channel, node } });
}
