/** The public form of a durable race. The engine implements it in `src/engine/calls/waits/durable-race.ts`. */
import { AgentmaticError } from "../../../errors.ts";
import type { StandardSchema } from "../standard-schema.ts";
import type { CallIdOptions, NodeContext } from "./node-context.ts";

/** One wait in a race: the argument of `ctx.sleep`, `ctx.waitForSignal` or `ctx.interrupt`. */
export type RacedWait =
  | { readonly sleep: number | Date }
  | { readonly signal: string; readonly schema?: StandardSchema }
  | { readonly interrupt: unknown; readonly schema?: StandardSchema };

export type RacedWaits = Readonly<Record<string, RacedWait>>;

/** The name of the wait that ended first, and its signal payload or answer. */
export type RaceWinner<Waits extends RacedWaits = RacedWaits> = {
  [Name in keyof Waits]: { readonly name: Name; readonly value: WaitResult<Waits[Name]> };
}[keyof Waits];

type WaitResult<Wait> = Wait extends { readonly sleep: unknown }
  ? undefined
  : Wait extends { readonly schema: StandardSchema<unknown, infer Output> }
    ? Output
    : unknown;

/** The engine's contexts have this member. It is not part of `NodeContext`, so that mocks need not implement it. */
export interface RacingContext {
  race(waits: RacedWaits, options?: CallIdOptions): Promise<RaceWinner>;
}

/**
 * Waits durably until the first of several waits ends. The others are withdrawn and consume no signal. The winner is
 * stored, so it is the same after a crash or a later pause.
 *
 * @throws `InvalidArgument` for an invalid wait, or if the graph has no checkpointer.
 * @example
 * ```ts
 * const { name, value } = await raceWaits(ctx, { paid: { signal: "payment" }, overdue: { sleep: 86_400_000 } });
 * ```
 */
export function raceWaits<const Waits extends RacedWaits>(
  context: Pick<NodeContext, "interrupt">,
  waits: Waits,
  options?: CallIdOptions,
): Promise<RaceWinner<Waits>> {
  const race = (context as Partial<RacingContext> | undefined)?.race;
  if (race) return race(waits, options) as Promise<RaceWinner<Waits>>;
  const text = "raceWaits: the first argument must be the ctx of a workflow, node or tool";
  return Promise.reject(new AgentmaticError("InvalidArgument", text, { details: { field: "ctx" } }));
}
