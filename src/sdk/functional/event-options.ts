/** The options `on` and `cancelOn`, with which a workflow listens to events. */

import type { Plan } from "../../engine/graph/execution-plan.ts";
import { checkNames, invalid } from "../../errors.ts";
import { discardIfPromise } from "../../util/discard-if-promise.ts";
import { readProperty } from "../../util/read-property.ts";

declare const dataType: unique symbol;

/** An event whose listeners get `Data`. */
export interface EventSource<Data> {
  readonly [dataType]: Data;
}

/** An event that starts a workflow. `when` must be synchronous, and selects the events that do. */
export type StartTrigger<Data> =
  | EventSource<Data>
  | { readonly event: EventSource<Data>; readonly when?: (data: NoInfer<Data>) => boolean };

/** An event that cancels a workflow's runs. `key` must be synchronous, and selects those of one value of the workflow's own `key`. */
export type CancelTrigger<Data> =
  | EventSource<Data>
  | { readonly event: EventSource<Data>; readonly key?: (data: NoInfer<Data>) => string };

/** The options with which a workflow listens to events. The type arguments are the data of one event, or of each in a list. */
export interface ListenerOptions<
  Start = unknown,
  Starts extends readonly unknown[] = readonly unknown[],
  Cancel = unknown,
  Cancels extends readonly unknown[] = readonly unknown[],
> {
  /** Starts a run for each of these events, with its data as the input, and with its tenant, user, context and residency rule. */
  on?: StartTrigger<Start> | { readonly [Index in keyof Starts]: StartTrigger<Starts[Index]> };
  /** Cancels the unfinished runs of the event's tenant that were accepted before it, and their successors. */
  cancelOn?: CancelTrigger<Cancel> | { readonly [Index in keyof Cancels]: CancelTrigger<Cancels[Index]> };
}

/** What a workflow gets from the events in `on`, or `Otherwise` if it has none. */
export type ListenerInput<Start, Starts extends readonly unknown[], Otherwise> = [
  Known<Start> | Known<Starts[number]>,
] extends [never]
  ? Otherwise
  : NoInfer<Known<Start> | Known<Starts[number]>>;

/** Of the two forms of `on`, the compiler infers `unknown` for the one that is not used. */
type Known<Data> = unknown extends Data ? never : Data;

export function parseOn(on: unknown): NonNullable<Plan["on"]> {
  return parseTriggers("on", on, "when").map(({ event, select }) => ({
    event,
    when: select && ((data) => Boolean(callSynchronously("on.when", select, data))),
  }));
}

export function parseCancelOn(cancelOn: unknown, hasKey: boolean): NonNullable<Plan["cancelOn"]> {
  return parseTriggers("cancelOn", cancelOn, "key").map(({ event, select }) => {
    if (!select) return { event };
    if (!hasKey) throw invalid("cancelOn.key", "selects the runs of one key, so the workflow needs a key too");
    const key = (data: unknown) => {
      const value = callSynchronously("cancelOn.key", select, data);
      if (typeof value === "string") return value;
      throw invalid("cancelOn.key", `must return a string, but returned a value of type ${typeof value}`);
    };
    return { event, key };
  });
}

/** Throws `InvalidArgument` for a listener whose event is not among the plans, because no event would ever reach it. */
export function checkEventsAreListed(plans: readonly Plan[], field: string): void {
  const events = new Set(plans.filter(({ isEvent }) => isEvent).map(({ name }) => name));
  for (const { name, on = [], cancelOn = [] } of plans)
    for (const { event } of [...on, ...cancelOn])
      if (!events.has(event)) throw invalid(field, `"${name}" listens to the event "${event}"; list that event too`);
}

type Selector = (data: unknown) => unknown;

function parseTriggers(field: string, given: unknown, option: string): { event: string; select?: Selector }[] {
  return [given].flat().map((trigger) => {
    const isBare = readProperty(trigger, "plan") !== undefined;
    const plan = readProperty(isBare ? trigger : readProperty(trigger, "event"), "plan") as Plan | undefined;
    if (!plan?.isEvent) throw invalid(field, `must be the result of event(), { event, ${option} }, or a list of those`);
    if (isBare) return { event: plan.name };
    checkNames(`${field}.`, trigger as object, { event: true, [option]: true });
    const select = readProperty(trigger, option);
    if (select === undefined) return { event: plan.name };
    if (typeof select !== "function") throw invalid(`${field}.${option}`, "must be a function of the event's data");
    return { event: plan.name, select: select as Selector };
  });
}

function callSynchronously(field: string, select: Selector, data: unknown): unknown {
  const value = select(data);
  if (discardIfPromise(value)) throw invalid(field, "must not be asynchronous");
  return value;
}
