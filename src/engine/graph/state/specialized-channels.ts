/** The ephemeral, any-value, untracked, topic and barrier channels, with LangGraph.js semantics. */
import { AgentmaticError, invalid } from "../../../errors.ts";
import { absent, type Channel } from "./channels.ts";

export interface DefaultOption<Value> {
  /** Returns the value of an empty channel. If omitted, an empty channel is absent from the state. */
  default?: () => Value;
}

export interface GuardOption {
  /** If true (the default), multiple writes in one superstep are an error. If false, the last write wins. */
  guard?: boolean;
}

/** Creates a channel whose value is visible only in the superstep after it was written. */
export function ephemeral<Value>(options: GuardOption & DefaultOption<Value> = {}): Channel<Value> {
  const guard = checkOptions("ephemeral", options);
  return { kind: "ephemeral", fold: (_current, updates) => lastUpdate(updates, guard), ...resetEachStep(options) };
}

/** Creates a channel for parallel writers of the same value. The last write wins and is visible for one superstep. */
export function anyValue<Value>(options: DefaultOption<Value> = {}): Channel<Value> {
  checkOptions("anyValue", options);
  return { kind: "any", fold: (_current, updates) => updates.at(-1) as Value, ...resetEachStep(options) };
}

/** Creates a channel that is never persisted. Its value is lost when the run ends or moves to another process. */
export function untracked<Value>(options: GuardOption & DefaultOption<Value> = {}): Channel<Value> {
  const guard = checkOptions("untracked", options);
  const initial = options.default ? { initial: options.default } : {};
  return { kind: "untracked", fold: (_current, updates) => lastUpdate(updates, guard), ...initial };
}

/** Options for `topic`. */
export interface TopicOptions<Item = unknown> extends DefaultOption<readonly Item[]> {
  /** Drops duplicates, comparing primitives by value and objects by identity. Default false. */
  unique?: boolean;
  /** Keeps items across supersteps instead of clearing them after one. Default false. */
  accumulate?: boolean;
}

/** Creates a list channel. Each write appends one item or an array of items. */
export function topic<Item>(options: TopicOptions<Item> = {}): Channel<readonly Item[], Item | readonly Item[]> {
  checkOptions("topic", options);
  const { unique = false, accumulate = false } = options;
  for (const [name, value] of Object.entries({ unique, accumulate })) {
    if (typeof value !== "boolean") throw invalid(`topic.${name}`, "must be true or false");
  }
  return {
    kind: "topic",
    fold: (current, updates) => {
      const all = accumulate && current !== absent ? [...current] : [];
      const seen = unique ? new Set<Item>(all) : undefined;
      for (const item of updates.flat(1) as Item[]) {
        if (seen?.has(item)) continue;
        seen?.add(item);
        all.push(item);
      }
      if (all.length > 0) return all;
      return options.default ? options.default() : absent;
    },
    ...(accumulate ? (options.default ? { initial: options.default } : {}) : resetEachStep(options)),
  };
}

/**
 * Creates a channel that tracks which of `names` have been written. Its value is the sorted list of names seen so far,
 * and it resets one superstep after the list is complete.
 */
export function barrier(
  names: readonly string[],
  options: DefaultOption<readonly string[]> = {},
): Channel<readonly string[], string> {
  if (!Array.isArray(names) || names.length === 0 || !names.every((name) => typeof name === "string")) {
    throw invalid("barrier.names", "must be a list of the names to wait for");
  }
  checkOptions("barrier", options);
  const wanted = new Set(names);
  const isComplete = (seen: readonly string[]) => seen.length === wanted.size;
  const reset = () => (options.default ? options.default() : absent);
  return {
    kind: "barrier",
    fold: (current, updates) => {
      const seen = new Set(current === absent || isComplete(current) ? [] : current);
      for (const name of updates) {
        if (!wanted.has(name)) {
          const text = `received "${String(name)}", which is not one of ${names.join(", ")}`;
          throw new AgentmaticError("InvalidGraph", text);
        }
        seen.add(name);
      }
      return [...seen].sort();
    },
    rest: (current) => (isComplete(current) ? reset() : current),
    ...(options.default ? { initial: options.default } : {}),
  };
}

function resetEachStep<Value>({ default: initial }: DefaultOption<Value>): Pick<Channel<Value>, "initial" | "rest"> {
  return initial ? { initial, rest: initial } : { rest: () => absent };
}

function lastUpdate<Value>(updates: readonly Value[], guard: boolean): Value {
  if (guard && updates.length > 1) {
    throw new AgentmaticError(
      "InvalidGraph",
      `received ${updates.length} writes in one superstep; only one is allowed unless the channel is created with { guard: false }`,
    );
  }
  return updates.at(-1) as Value;
}

/** Validates the common channel options and returns the `guard` setting. */
function checkOptions(name: string, options: GuardOption & DefaultOption<unknown>): boolean {
  if (typeof options !== "object" || options === null) throw invalid(name, "takes an object of options");
  const { guard = true, default: initial } = options;
  if (typeof guard !== "boolean") throw invalid(`${name}.guard`, "must be true or false");
  if (initial !== undefined && typeof initial !== "function") throw invalid(`${name}.default`, "must be a function");
  return guard;
}
