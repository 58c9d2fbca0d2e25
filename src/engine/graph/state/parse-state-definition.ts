/** Parses the state, input, output and context definitions that `new StateGraph()` accepts. */
import { AgentmaticError, invalid } from "../../../errors.ts";
import type { Settings } from "../nodes/function-types.ts";
import {
  isStandardSchema,
  isThenable,
  jsonSchemaOf,
  type StandardResult,
  type StandardSchema,
} from "../standard-schema.ts";
import {
  AnnotationRoot,
  type Channel,
  type ChannelSpec,
  resolveChannel,
  type StateOf,
  type UpdateFor,
} from "./channels.ts";
import { type ChannelsOf, type Fields, StateSchema } from "./state-schema.ts";

/** A state definition: channels, an `Annotation.Root`, a `StateSchema`, or an object schema such as `z.object()`. */
// biome-ignore lint/suspicious/noExplicitAny: channels and fields can have any value type
export type StateInit = ChannelSpec | AnnotationRoot<any> | StateSchema<any> | StandardSchema<any, any>;
/**
 * A subset of the state, as channel names or a state definition. Any new channels it defines are added to the graph.
 */
export type PartInit = readonly string[] | StateInit;
/** Defines a run's `context`. A Standard Schema validates it at run time; channels only provide types. */
// biome-ignore lint/suspicious/noExplicitAny: fields can have any value type
export type ContextInit = StandardSchema<any, any> | AnnotationRoot<any> | ChannelSpec;

/** Infers the channels of a state definition. */
export type SpecOf<I> =
  I extends AnnotationRoot<infer S>
    ? S
    : I extends StateSchema<infer F>
      ? ChannelsOf<F>
      : I extends { readonly shape: infer F extends Fields }
        ? ChannelsOf<F>
        : I extends { readonly entries: infer F extends Fields }
          ? ChannelsOf<F>
          : I extends StandardSchema<infer A, infer O>
            ? { [K in keyof O & string]: Channel<O[K], K extends keyof A ? A[K] : O[K]> }
            : I extends ChannelSpec
              ? I
              : ChannelSpec;

export type InputOf<S extends ChannelSpec, In> = [In] extends [undefined]
  ? UpdateFor<S>
  : In extends readonly (infer K)[]
    ? Pick<UpdateFor<S>, K & keyof S>
    : In extends StandardSchema<infer A, unknown>
      ? A
      : UpdateFor<SpecOf<In>>;

export type OutputOf<S extends ChannelSpec, Out> = [Out] extends [undefined]
  ? StateOf<S>
  : Out extends readonly (infer K)[]
    ? Pick<StateOf<S>, K & keyof S>
    : StateOf<SpecOf<Out>>;

export type ContextOf<C> = [C] extends [undefined]
  ? Settings
  : C extends StandardSchema<unknown, infer O>
    ? O
    : StateOf<SpecOf<C>>;

/** The context type that callers pass, before schema defaults are applied. */
export type ContextInputOf<C> = [C] extends [undefined]
  ? Settings
  : C extends StandardSchema<infer A, unknown>
    ? A
    : StateOf<SpecOf<C>>;

/** Defines a graph's input, output and run context. */
export interface GraphOptions<
  In extends PartInit | undefined = PartInit | undefined,
  Out extends PartInit | undefined = PartInit | undefined,
  C extends ContextInit | undefined = ContextInit | undefined,
> {
  /** The channels that input may write. A schema also validates the whole input. Defaults to the whole state. */
  input?: In;
  /** The channels included in the result. Defaults to the whole state. */
  output?: Out;
  /** The schema of `ctx.context`. */
  context?: C;
}

export interface ParsedGraphInit {
  readonly state: unknown;
  readonly options: GraphOptions;
}

/** Normalizes the overloads of the `StateGraph` constructor. Throws `InvalidArgument`. */
export function parseGraphInit(init: unknown, options: unknown): ParsedGraphInit {
  const isContext = isStandardSchema(options) || options instanceof AnnotationRoot;
  if (!isContext && (typeof options !== "object" || options === null)) {
    throw invalid("options", "must be an object with input, output and context");
  }
  const given = (isContext ? { context: options } : options) as GraphOptions;
  const whole = isInitObject(init) ? init : undefined;
  const all: GraphOptions = whole ? { ...given, ...whole } : given;
  const { context } = all;
  if (context !== undefined && !isStandardSchema(context)) {
    if (typeof context !== "object" || context === null || (context as object) instanceof StateSchema) {
      throw invalid("context", "must be a Standard Schema or Annotation.Root({ … })");
    }
  }
  return { state: whole ? whole.state : init, options: all };
}

/** Converts a state definition to channels. Throws `InvalidArgument` if it is invalid. */
export function channelSpec(location: string, init: unknown): ChannelSpec {
  if (init instanceof StateSchema) return init.getChannels(location) as ChannelSpec;
  if (init instanceof AnnotationRoot) return channelSpec(location, init.spec);
  if (isStandardSchema(init)) return new StateSchema(fieldsOf(location, init)).getChannels(location) as ChannelSpec;
  if (typeof init === "object" && init !== null && !Array.isArray(init)) return init as ChannelSpec;
  throw invalid(location, "must be an object of channels, a StateSchema or an object schema");
}

export interface StateSubset {
  readonly names: readonly string[];
  /** The channel definitions, unless the subset was given as a list of names. */
  readonly spec?: ChannelSpec;
  /** Validates the subset as a whole. */
  readonly schema?: StandardSchema;
}

/** Parses a list of channel names or a state definition. Throws `InvalidArgument` if it is invalid. */
export function parseStateSubset(location: string, init: unknown): StateSubset {
  if (!Array.isArray(init)) {
    const spec = channelSpec(location, init);
    return { names: Object.keys(spec), spec, ...(isStandardSchema(init) ? { schema: init } : {}) };
  }
  const wrong = init.find((name) => typeof name !== "string");
  if (wrong !== undefined) throw invalid(location, "must be a list of channel names", "not-channel-names");
  return { names: [...new Set(init as string[])] };
}

function isInitObject(init: unknown): init is GraphOptions & { readonly state: StateInit } {
  if (typeof init !== "object" || init === null || !("state" in init) || isStandardSchema(init)) return false;
  // Distinguish `{ state, input, … }` from a channel map that has a channel named `state`.
  if (!Object.keys(init).every((key) => ["state", "input", "output", "context"].includes(key))) return false;
  const { state } = init as { state: unknown };
  if (typeof state === "function") return isStandardSchema(state);
  return typeof state !== "object" || state === null || isStandardSchema(state) || !isChannel(state);
}

function isChannel(value: object): boolean {
  return typeof (value as Partial<Channel<unknown>>).kind === "string";
}

/** Splits an object schema into field schemas. Throws `InvalidArgument` if its fields cannot be determined. */
function fieldsOf(location: string, schema: StandardSchema): Fields {
  // Only input is validated as a whole. Updates are partial, so zod's object-level checks would be silently skipped.
  if (location !== "input" && (schema as { readonly def?: { readonly checks?: unknown[] } }).def?.checks?.length) {
    throw invalid(
      location,
      "object-level refinements cannot be applied to partial updates; refine the fields or the `input` schema",
    );
  }
  for (const key of ["shape", "entries"] as const) {
    const fields = (schema as { readonly shape?: unknown; readonly entries?: unknown })[key];
    if (typeof fields === "object" && fields !== null && Object.values(fields).every(isStandardSchema)) {
      return fields as Fields;
    }
  }
  const properties = propertiesOf(location, schema);
  const names = Object.entries(properties);
  return Object.fromEntries(names.map(([name, property]) => [name, createFieldSchema(schema, name, property)]));
}

function propertiesOf(location: string, schema: StandardSchema): Readonly<Record<string, unknown>> {
  let properties: unknown;
  try {
    ({ properties } = jsonSchemaOf(schema, location));
  } catch {
    properties = undefined;
  }
  if (typeof properties === "object" && properties !== null) return properties as Readonly<Record<string, unknown>>;
  const { vendor } = schema["~standard"];
  const text = `${location}: cannot determine the fields of this ${vendor} schema; use new StateSchema({ field: schema, … })`;
  throw new AgentmaticError("InvalidArgument", text, { details: { field: location } });
}

/**
 * Derives a field schema from an opaque object schema by ignoring the issues of other fields. It validates but does not
 * transform, because the object schema produces output only when all fields are present.
 */
function createFieldSchema(whole: StandardSchema, name: string, property: unknown): StandardSchema {
  const preset =
    typeof property === "object" && property !== null ? (property as { default?: unknown }).default : undefined;
  const toFieldResult = (value: unknown, { issues }: StandardResult<unknown>): StandardResult<unknown> => {
    const fieldIssues = (issues ?? []).flatMap(({ message, path: [first, ...path] = [] }) => {
      const key = typeof first === "object" ? first.key : first;
      return key === name ? [{ message, path }] : [];
    });
    return fieldIssues.length > 0 ? { issues: fieldIssues } : { value };
  };
  const validate = (given: unknown): StandardResult<unknown> | Promise<StandardResult<unknown>> => {
    const value = given === undefined && preset !== undefined ? structuredClone(preset) : given;
    const result = whole["~standard"].validate({ [name]: value });
    return isThenable(result) ? result.then((done) => toFieldResult(value, done)) : toFieldResult(value, result);
  };
  return { "~standard": { version: 1, vendor: whole["~standard"].vendor, validate } };
}

/**
 * Merges channel definitions as LangGraph.js does. A redeclared channel must be identical or a last-value channel,
 * which defers to the earlier definition. Throws `InvalidArgument` on a conflict.
 */
export function mergeChannels(location: string, into: ChannelSpec, more: ChannelSpec | undefined): ChannelSpec {
  if (!more) return into;
  const added: Record<string, Channel<unknown, unknown>> = {};
  for (const [name, entry] of Object.entries(more)) {
    const known = Object.hasOwn(into, name) ? into[name] : undefined;
    if (known === undefined) {
      added[name] = resolveChannel(entry);
      continue;
    }
    const { kind, reduce } = resolveChannel(entry);
    const before = resolveChannel(known);
    if (kind === "last" || (kind === before.kind && reduce === before.reduce)) continue;
    throw invalid(
      `${location}.${name}`,
      `is declared as a ${kind} channel, which conflicts with its earlier declaration as a ${before.kind} channel`,
    );
  }
  return Object.keys(added).length > 0 ? { ...into, ...added } : into;
}
