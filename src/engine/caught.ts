/**
 * Durable calls and called graphs that failed. Whoever caught that and went on has to go the same way when it runs again, or what
 * it began later would be given each other's results and answers. So a failure is stored once something follows it, and is taken
 * back where it ends its catcher's try after all (docs/decisions/0006).
 */
import type { TaskWrites } from "../checkpoint/saver.ts";
import { property } from "../policy/thrown.ts";
import type { After, CallFailure, Tries } from "./failures.ts";
import { Outside } from "./outside.ts";
import type { RunScope } from "./scope.ts";

/** One try of a node, of a call or of a tool. */
export interface Catcher {
  readonly signal: AbortSignal;
  readonly isAbandoned: boolean;
}

interface Failure {
  /** Of the call or the graph. */
  readonly id: string;
  readonly thrown: unknown;
  /** With false it is taken back. */
  readonly store: (stands: boolean) => Promise<void>;
  /** By an earlier try. */
  readonly wasStored: boolean;
}

interface Failures {
  /** In their order. */
  readonly all: Failure[];
  /** So many of them were followed by something. */
  followed: number;
  /** Until those are stored. */
  storing: Promise<unknown> | undefined;
}

/** Null once the try has failed. */
const failures: WeakMap<Catcher, Failures | null> = new WeakMap();

/** The id of what has failed last. */
export function lastFailure(catcher: Catcher): string | undefined {
  return failures.get(catcher)?.all.at(-1)?.id;
}

/** It begins a call, a graph or a question: that waits until the failures before it are stored. */
export function goOn(catcher: Catcher): Promise<unknown> | undefined {
  const known = failures.get(catcher);
  if (known && known.followed < known.all.length) {
    const fresh = known.all.slice(known.followed).filter(({ wasStored }) => !wasStored);
    known.followed = known.all.length;
    known.storing = Promise.all([known.storing, ...fresh.map(({ store }) => store(true))]);
  }
  return known?.storing;
}

/** Until what was followed is stored. */
export function storing(catcher: Catcher): Promise<unknown> | undefined {
  return failures.get(catcher)?.storing;
}

/** The try has failed by `thrown`. The next one does again what that tells of, and what nothing has followed. */
export async function takeBackFailures(catcher: Catcher, thrown: unknown): Promise<void> {
  const known = failures.get(catcher);
  failures.set(catcher, null);
  if (!known) return;
  const causes = causesOf(thrown);
  const open = known.all.filter((one, at) => (at < known.followed ? causes.has(one.thrown) : one.wasStored));
  await known.storing;
  await Promise.all(open.map(({ store }) => store(false)));
}

/** Twice the calls that a task may make. */
const causesMax = 20_000;

function causesOf(thrown: unknown): ReadonlySet<unknown> {
  const causes = new Set([thrown]);
  for (const one of causes) {
    if (causes.size > causesMax) break;
    const errors = property(one, "errors");
    causes.add(property(one, "cause"));
    if (Array.isArray(errors)) for (const error of errors) causes.add(error);
  }
  return causes;
}

export interface FallibleOptions {
  readonly scope: RunScope;
  readonly tries: Tries;
  readonly catcher: Catcher;
  readonly place: Omit<TaskWrites, "kind" | "data">;
  readonly name: string;
  readonly after?: After | undefined;
}

/** A call or a graph that its catcher begins. */
export class Fallible {
  readonly #options: FallibleOptions;
  /** To be awaited before it does anything. */
  readonly ready: Promise<unknown> | undefined;

  constructor(options: FallibleOptions) {
    this.#options = options;
    this.ready = goOn(options.catcher);
    // Who finds a result does not wait; a store that fails ends the attempt by itself.
    this.ready?.catch(() => undefined);
  }

  /** What it threw when its catcher ran before, and is to throw again; undefined where it is to run. */
  before(): Promise<CallFailure> | undefined {
    const { tries, place, name } = this.#options;
    const failure = tries.caught(place.taskId);
    if (failure?.name !== name) return undefined;
    // A moment later: what is begun side by side with it does not follow its failure.
    return Promise.resolve().then(() => {
      this.#note(failure.thrown, true);
      return failure;
    });
  }

  /** What fails because its catcher is over says nothing of itself. */
  failed(thrown: unknown): void {
    const { catcher, scope } = this.#options;
    if (!scope.stop.stopped && !catcher.isAbandoned && !catcher.signal.aborted) this.#note(thrown, false);
  }

  #note(thrown: unknown, wasStored: boolean): void {
    const { scope, tries, catcher, place, name, after } = this.#options;
    const store = async (stands: boolean) => {
      const write = tries.keepCaught(place, stands ? { name, after, thrown } : undefined);
      if (scope.journal.keeps && !scope.stop.root.stopped) await save(scope, [write]);
    };
    const known = failures.get(catcher);
    const failure = { id: place.taskId, thrown, store, wasStored };
    if (known === undefined) failures.set(catcher, { all: [failure], followed: 0, storing: undefined });
    else known?.all.push(failure);
  }
}

/** Of a task that is under way. */
export async function save({ journal, stop }: RunScope, writes: readonly TaskWrites[]): Promise<void> {
  try {
    await journal.save(writes);
  } catch (thrown) {
    // The store's word ends the attempt, whatever the caller would make of it.
    if (thrown instanceof Outside) stop.root.stop(thrown);
    throw thrown;
  }
}
