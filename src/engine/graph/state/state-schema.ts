/** State definitions based on zod or any other Standard Schema library. The names match LangGraph.js. */
import { invalid } from "../../../errors.ts";
import type { NodeCall } from "../nodes/function-types.ts";
import { isStandardSchema, isThenable, parseWithSchema, type StandardSchema } from "../standard-schema.ts";
import { type Channel, type ChannelEntry, resolveChannel, type StateOf, type UpdateFor } from "./channels.ts";
import { type Message, type MessagesOf, messagesChannel } from "./messages-channel.ts";
import { untracked } from "./specialized-channels.ts";

export interface ReducedValueOptions<Value, Input> {
  readonly reducer: (current: Value, update: Input) => Value;
}

/** A state field with a reducer. Updates are validated by `inputSchema`, which defaults to the value's schema. */
export class ReducedValue<Value = unknown, Input = Value> {
  readonly valueSchema: StandardSchema<unknown, Value>;
  readonly inputSchema: StandardSchema<unknown, Input>;
  readonly reducer: (current: Value, update: Input) => Value;

  constructor(
    valueSchema: StandardSchema<unknown, Value>,
    options: ReducedValueOptions<Value, Input> & { readonly inputSchema: StandardSchema<unknown, Input> },
  );
  constructor(valueSchema: StandardSchema<Input, Value>, options: ReducedValueOptions<Value, Value>);
  constructor(
    valueSchema: StandardSchema<unknown, Value>,
    options: ReducedValueOptions<Value, Input> & { readonly inputSchema?: StandardSchema<unknown, Input> },
  ) {
    if (!isStandardSchema(valueSchema))
      throw invalid("ReducedValue", "the first argument must be a Standard Schema, such as a Zod schema");
    if (typeof options?.reducer !== "function") throw invalid("ReducedValue.reducer", "must be a function");
    const { inputSchema, reducer } = options;
    if (inputSchema !== undefined && !isStandardSchema(inputSchema)) {
      throw invalid("ReducedValue.inputSchema", "must be a Standard Schema");
    }
    this.valueSchema = valueSchema;
    this.inputSchema = inputSchema ?? (valueSchema as StandardSchema<unknown, never>);
    this.reducer = reducer;
  }
}

/** A state field that is never persisted. It allows one write per superstep unless `guard` is false. */
export class UntrackedValue<Value = unknown> {
  readonly schema: StandardSchema<unknown, Value> | undefined;
  readonly guard: boolean;

  constructor(schema?: StandardSchema<unknown, Value>, options: { readonly guard?: boolean } = {}) {
    if (schema !== undefined && !isStandardSchema(schema))
      throw invalid("UntrackedValue", "the first argument must be a Standard Schema or undefined");
    this.schema = schema;
    this.guard = options.guard ?? true;
  }
}

/** A state field for messages, which are appended, replaced by ID, or removed with `RemoveMessage`. */
export const MessagesValue: Channel<readonly Message[], MessagesOf<Message>> = messagesChannel<Message>();

export type Field =
  // biome-ignore lint/suspicious/noExplicitAny: a record of fields of any types is what a schema is
  StandardSchema<any, any> | ReducedValue<any, any> | UntrackedValue<any> | ChannelEntry;
export type Fields = Readonly<Record<string, Field>>;

export type ChannelOf<F> =
  F extends Channel<infer V, infer U>
    ? Channel<V, U>
    : F extends ReducedValue<infer V, infer I>
      ? Channel<V, I>
      : F extends UntrackedValue<infer V>
        ? Channel<V>
        : F extends StandardSchema<infer I, infer O>
          ? Channel<O, I>
          : F extends () => infer C
            ? C
            : never;

export type ChannelsOf<F extends Fields> = { -readonly [K in keyof F]: ChannelOf<F[K]> };

/**
 * Defines a graph's state with one schema per field. `typeof State.State` is the state's type.
 *
 * @example
 * ```ts
 * const State = new StateSchema({
 *   messages: MessagesValue,
 *   topic: z.string(),
 *   total: new ReducedValue(z.number().default(0), { reducer: (sum, amount) => sum + amount }),
 * });
 * const builder = new StateGraph(State);
 * ```
 */
export class StateSchema<F extends Fields> {
  readonly fields: F;
  declare readonly State: StateOf<ChannelsOf<F>>;
  declare readonly Update: UpdateFor<ChannelsOf<F>>;
  declare readonly Node: NodeCall<StateOf<ChannelsOf<F>>, UpdateFor<ChannelsOf<F>>>;

  constructor(fields: F) {
    if (typeof fields !== "object" || fields === null) throw invalid("StateSchema", "needs an object of fields");
    this.fields = fields;
  }

  /** Converts the fields to channels. Throws `InvalidArgument` for an unsupported field. */
  getChannels(path = "state"): ChannelsOf<F> {
    const channels: Record<string, Channel<unknown, unknown>> = {};
    for (const [name, field] of Object.entries(this.fields)) channels[name] = channelOf(`${path}.${name}`, field);
    return channels as ChannelsOf<F>;
  }
}

function channelOf(path: string, field: Field): Channel<unknown, unknown> {
  if (field instanceof ReducedValue) {
    const { valueSchema, inputSchema, reducer } = field;
    return { kind: "reduce", reduce: reducer, schema: inputSchema, valueSchema, ...defaultOf(valueSchema) };
  }
  if (field instanceof UntrackedValue) {
    const { schema, guard } = field;
    return schema ? { ...untracked<unknown>({ guard }), schema, ...defaultOf(schema) } : untracked<unknown>({ guard });
  }
  if (isStandardSchema(field)) return { kind: "last", schema: field, ...defaultOf(field) };
  if (typeof field === "function" || (typeof field === "object" && field !== null && "kind" in field)) {
    return resolveChannel(field);
  }
  throw invalid(path, "must be a Standard Schema, a ReducedValue, an UntrackedValue or a channel");
}

/** A schema that parses `undefined` to a value has a default. The default is evaluated separately for each thread. */
function defaultOf(schema: StandardSchema): Pick<Channel<unknown>, "initial"> {
  return hasDefault(schema) ? { initial: () => parseWithSchema(schema, undefined, "default") } : {};
}

function hasDefault(schema: StandardSchema): boolean {
  try {
    const result = schema["~standard"].validate(undefined);
    if (!isThenable(result)) return result.issues === undefined && result.value !== undefined;
    // An async schema cannot supply a default. Ignore its result without causing an unhandled rejection.
    result.then(undefined, () => {});
    return false;
  } catch {
    return false;
  }
}
