/** The control-flow values `Send`, `Command` and `Overwrite`. */
import { checkNames, invalid, type OptionNames } from "../../errors.ts";
import { readTimeout, type TimeoutPolicy } from "../policy/timeout.ts";

/** Options for the task that a `Send` creates. */
export interface SendOptions {
  /** Overrides the node's timeout for this task. A number is a `runTimeout` in milliseconds. */
  readonly timeout?: number | TimeoutPolicy | undefined;
}

const sendNames: OptionNames<SendOptions> = { timeout: true };

/**
 * Schedules `node` for the next superstep with `args` as its input instead of the state. Return several to fan out.
 *
 * @example
 * ```ts
 * builder.addConditionalEdges("plan", ({ urls }) => urls.map((url) => new Send("download", { url })));
 * ```
 */
export class Send {
  readonly node: string;
  readonly args: unknown;
  declare readonly timeout?: TimeoutPolicy;

  /** @throws `InvalidArgument` if the node name is empty or an option is invalid. */
  constructor(node: string, args: unknown, options?: SendOptions) {
    if (typeof node !== "string" || node === "") throw invalid("Send.node", "must be a node's name");
    this.node = node;
    this.args = args;
    if (options) checkNames("Send.", options, sendNames);
    if (options?.timeout !== undefined) this.timeout = { ...readTimeout("Send.timeout", options.timeout) };
  }
}

export type Goto = string | Send | readonly (string | Send)[];

/** The constructor argument of `Command`. */
export interface CommandFields<Update = Readonly<Record<string, unknown>>, Resume = unknown> {
  /** Written to the state like a node's return value. */
  readonly update?: Update;
  /** Nodes to run next, in addition to the targets of the node's edges. */
  readonly goto?: Goto;
  /**
   * The resume value for the pending interrupt, or a map from interrupt IDs to resume values. Only callers set this.
   */
  readonly resume?: Resume;
  /** Set to `Command.PARENT` to apply the command to the parent graph. */
  readonly graph?: typeof PARENT;
}

const PARENT = "__parent__";

/**
 * Combines a state update with routing when a node returns it, or resumes an interrupt when passed as input.
 *
 * @example
 * ```ts
 * builder.addNode("triage", () => new Command({ update: { urgent: true }, goto: "page" }), { ends: ["page"] });
 * await graph.invoke(new Command({ resume: "yes" }), { threadId });
 * ```
 */
export class Command<Update = Readonly<Record<string, unknown>>, Resume = unknown> {
  static readonly PARENT: typeof PARENT = PARENT;

  readonly graph: typeof PARENT | undefined;
  readonly update: Update | undefined;
  readonly goto: readonly (string | Send)[];
  readonly resume: Resume | undefined;
  /** True if the `resume` field was present, even with the value `undefined`. */
  readonly answers: boolean;

  constructor(fields: CommandFields<Update, Resume>) {
    if (typeof fields !== "object" || fields === null)
      throw invalid("Command", "needs an object with update, goto or resume");
    if (fields.graph !== undefined && fields.graph !== PARENT)
      throw invalid("Command.graph", "may only be Command.PARENT");
    this.graph = fields.graph;
    this.update = fields.update;
    this.goto = fields.goto === undefined ? [] : Array.isArray(fields.goto) ? fields.goto : [fields.goto as string];
    this.resume = fields.resume;
    this.answers = Object.hasOwn(fields, "resume");
  }
}

/** An update that replaces a channel's value, bypassing its reducer: `return { notes: new Overwrite([]) }`. */
export class Overwrite<Value = unknown> {
  readonly value: Value;

  constructor(value: Value) {
    this.value = value;
  }
}

/** The serialized form of `Overwrite`. As in LangGraph.js, nodes may return it directly. */
export interface OverwriteValue<Value = unknown> {
  readonly __overwrite__: Value;
}

export function isOverwrite(value: unknown): value is OverwriteValue {
  // `Object.hasOwn` is twice as fast as `in` when object shapes vary.
  if (typeof value !== "object" || value === null || !Object.hasOwn(value, "__overwrite__")) return false;
  return Object.keys(value).length === 1;
}

/** Converts an `Overwrite` to its serialized form, and returns other updates unchanged. */
export function plainUpdate(update: unknown): unknown {
  if (update instanceof Overwrite || isInstanceNamed(update, "Overwrite")) {
    return { __overwrite__: (update as Overwrite).value };
  }
  return update;
}

/** Recognizes a `Send`, including one created by another copy of this package. */
export function isSend(value: unknown): value is Send {
  return value instanceof Send || (isInstanceNamed(value, "Send") && "node" in value && "args" in value);
}

/** Recognizes a `Command`, including one created by another copy of this package. */
export function isCommand(value: unknown): value is Command {
  return value instanceof Command || (isInstanceNamed(value, "Command") && "goto" in value && "answers" in value);
}

function isInstanceNamed(value: unknown, name: string): value is object {
  if (typeof value !== "object" || value === null) return false;
  // Read `constructor` from the prototype, so that JSON input cannot impersonate a Command.
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype !== Object.prototype && (prototype as object | null)?.constructor?.name === name;
}
