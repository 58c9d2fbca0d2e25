/** Generates a program of a given class from a seed. */
import { generator } from "../../support/seed.ts";
import type { Arguments, Block, Join, Pause, Program, Step, Task } from "./program.ts";

/** The classes of program for which the engine makes different promises. `expectations.ts` states them. */
export const programClasses = ["no-io", "ids", "strict", "distinct-tasks", "pause-ids", "sequential-io"] as const;
export type ProgramClass = (typeof programClasses)[number];

/** What the enclosing steps allow, so that the program has one right result. */
interface Place {
  readonly depth: number;
  /** False below `Promise.all`, whose first error depends on timing and leaves the other branches running. */
  readonly mayThrow: boolean;
  /** Like `mayThrow`, for the errors that retry the node. A `try` passes these on. */
  readonly mayFailNode: boolean;
  readonly mayAsk: boolean;
  /** False in a child, which has a thread of its own, and in a subgraph that may restart and wait again. */
  readonly mayAwaitSignal: boolean;
  readonly mayRepeat: boolean;
  /** How often the enclosing loops run this place. */
  readonly repetitions: number;
}

const weights = {
  task: 8,
  question: 5,
  io: 5,
  branches: 4,
  loop: 4,
  try: 2,
  guard: 2,
  race: 1,
  shared: 1,
  throw: 2,
  subgraph: 2,
  child: 1,
  signal: 1,
  sleep: 1,
} satisfies Record<Step["kind"], number>;

const nestingKinds: readonly Step["kind"][] = ["branches", "loop", "try", "guard", "shared", "subgraph", "child"];
const maxDepth = 3;
const maxRepetitions = 4;

export function generateProgram(programClass: ProgramClass, seed: number): Program {
  return new ProgramGenerator(programClass, seed).program(seed % 7 === 0);
}

class ProgramGenerator {
  readonly #class: ProgramClass;
  readonly #random: () => number;
  readonly #style: Program["style"];
  /** Each program uses only some kinds of step, so that those meet often (Groce et al., "Swarm Testing"). */
  readonly #kinds: readonly Step["kind"][];
  readonly #retriesNode: boolean;
  #remainingSteps: number;
  #sites = 0;

  constructor(programClass: ProgramClass, seed: number) {
    this.#class = programClass;
    // The same seed gives unrelated programs in different classes. The factor is fixed, because tests name their seeds.
    this.#random = generator(seed * 4 + programClasses.indexOf(programClass));
    this.#style = this.#pick(["ctx", "ctx", "ctx-installed", "free", "mixed"]);
    this.#remainingSteps = this.#pick([5, 8, 12]);
    this.#retriesNode = this.#chance(0.2);
    const ioChance = { "no-io": 0, ids: 0.9, strict: 0.5, "distinct-tasks": 1, "pause-ids": 1, "sequential-io": 0 }[
      programClass
    ];
    this.#kinds = (Object.keys(weights) as Step["kind"][]).filter(
      (kind) => kind === "task" || this.#chance(kind === "io" ? ioChance : 0.7),
    );
  }

  program(restartsSubgraph: boolean): Program {
    const place: Place = {
      depth: 0,
      mayThrow: this.#chance(0.2),
      mayFailNode: this.#retriesNode,
      mayAsk: true,
      mayAwaitSignal: true,
      mayRepeat: this.#retriesNode,
      repetitions: 1,
    };
    const steps = restartsSubgraph ? this.#restartedSubgraph(place) : this.#block(place);
    // A last pause replays everything before it.
    const body = [...steps, ...(this.#chance(0.6) ? [this.#pause("question")] : [])];
    if (this.#class === "sequential-io") body.splice(Math.floor(this.#random() * body.length), 0, { kind: "io" });
    const hasIds = this.#class === "ids";
    const isStrict = this.#class === "strict" || (hasIds && this.#chance(0.5));
    const hasPauseIds = this.#class === "pause-ids";
    return { root: this.#pick(["entrypoint", "node"]), style: this.#style, hasIds, hasPauseIds, isStrict, body };
  }

  /** A subgraph that completes, and then runs again in the node's retry. */
  #restartedSubgraph(place: Place): Block {
    const body = this.#block({ ...place, mayThrow: false, mayFailNode: false, mayAwaitSignal: false, mayRepeat: true });
    return [
      { kind: "subgraph", site: this.#sites++, args: "distinct", body },
      { ...this.#taskAround([]), retriedBy: "node" },
    ];
  }

  #block(place: Place): Block {
    const steps = [this.#step(place)];
    while (steps.length < 3 && this.#remainingSteps > 0 && this.#chance(0.6)) steps.push(this.#step(place));
    return steps;
  }

  /** A concurrent branch often starts with I/O, which is what reorders calls. */
  #branch(place: Place): Block {
    const startsWithIo = this.#kinds.includes("io") && this.#chance(this.#class === "pause-ids" ? 0.3 : 0.6);
    return startsWithIo ? [{ kind: "io" }, ...this.#block(place)] : this.#block(place);
  }

  #step(place: Place): Step {
    this.#remainingSteps--;
    const allowed = this.#kinds.filter((kind) => this.#isAllowed(kind, place));
    const kind = this.#pick(allowed.flatMap((each) => Array<Step["kind"]>(weights[each]).fill(each)));
    const inner = { ...place, depth: place.depth + 1 };
    switch (kind) {
      case "io":
        return { kind };
      case "task":
        return this.#task(inner);
      case "question":
      case "signal":
      case "sleep":
        return this.#pause(kind);
      case "throw": {
        const errorClass = this.#pick(["Error", "TypeError", "RangeError", "AgentmaticError", "CustomError"] as const);
        return { kind, site: this.#sites++, errorClass };
      }
      case "subgraph": {
        const mayAwaitSignal = place.mayAwaitSignal && !place.mayRepeat;
        const body = this.#block({ ...inner, mayFailNode: false, mayAwaitSignal });
        return { kind, site: this.#sites++, args: this.#arguments(), body };
      }
      case "child": {
        const body = this.#block({ ...inner, mayFailNode: false, mayAwaitSignal: false });
        return { kind, site: this.#sites++, body };
      }
      case "try": {
        const swallowsPauses = this.#chance(0.4);
        const mayAsk = place.mayAsk && (!swallowsPauses || this.#maySwallowQuestion());
        const body = this.#block({ ...inner, mayThrow: true, mayRepeat: true, mayAsk });
        const handler = this.#chance(0.6) ? this.#block(inner) : [];
        return { kind, site: this.#sites++, swallowsPauses, body, handler };
      }
      case "guard": {
        const cleanup: Step[] = this.#kinds.includes("io") && this.#chance(0.5) ? [{ kind: "io" }] : [];
        if (this.#chance(0.8)) cleanup.push(this.#taskAround([]));
        const body = this.#block({ ...inner, mayFailNode: false });
        return { kind, clause: this.#pick(["catch", "finally"]), body, cleanup };
      }
      case "race": {
        const winner = this.#chance(0.5) ? this.#pause("sleep") : { ...this.#taskAround([]), isSlow: true };
        const isWrapped = this.#chance(0.5);
        const method = this.#pick(["race", "race", "any"]);
        return { kind, site: this.#sites++, method, winner, isLoserFirst: this.#chance(0.5), isWrapped };
      }
      case "shared": {
        const users = [0, 1].map(() => this.#taskAround(this.#block(this.#placeBelow("all", inner))));
        return { kind, memoized: { ...this.#taskAround([]), isSlow: this.#chance(0.5) }, users };
      }
      case "loop": {
        const count = place.repetitions === 1 ? this.#pick([2, 2, 3]) : 2;
        const repeated = { ...inner, repetitions: place.repetitions * count };
        if (this.#chance(0.4)) return { kind, count, join: "sequential", body: this.#block(repeated) };
        const join = this.#join();
        return { kind, count, join, body: this.#branch(this.#placeBelow(join, repeated)) };
      }
      case "branches": {
        const join = this.#join();
        const below = this.#placeBelow(join, inner);
        return { kind, join, branches: Array.from({ length: this.#pick([2, 2, 3]) }, () => this.#branch(below)) };
      }
    }
  }

  #isAllowed(kind: Step["kind"], place: Place): boolean {
    if (nestingKinds.includes(kind) && (place.depth >= maxDepth || this.#remainingSteps <= 0)) return false;
    if (kind === "loop") return place.repetitions * 2 <= maxRepetitions;
    // The loser is a bare wait, which only an ID identifies after plain I/O.
    if (kind === "race") return this.#class !== "distinct-tasks";
    if (kind === "throw") return place.mayThrow;
    if (kind === "question") return place.mayAsk;
    return kind !== "signal" || place.mayAwaitSignal;
  }

  #task(place: Place): Task {
    const retriedBy = this.#chance(0.1) ? "task" : place.mayFailNode && this.#chance(0.4) ? "node" : undefined;
    const hasBody = place.depth <= maxDepth && this.#remainingSteps > 0 && this.#chance(0.5);
    const body = hasBody ? this.#block({ ...place, mayRepeat: place.mayRepeat || retriedBy !== undefined }) : [];
    return { ...this.#taskAround(body), isSlow: this.#chance(0.4), retriedBy };
  }

  #taskAround(body: Block): Task {
    const name = this.#pick(["a", "a", "b"]);
    const args = this.#arguments();
    return { kind: "task", site: this.#sites++, name, args, body, isSlow: false, retriedBy: undefined };
  }

  #pause(kind: Pause["kind"]): Task | Pause {
    const pause = { kind, site: this.#sites++ };
    return this.#class === "distinct-tasks" || this.#chance(0.25) ? this.#taskAround([pause]) : pause;
  }

  #arguments(): Arguments {
    const mayBeReordered = this.#class === "distinct-tasks" || this.#class === "pause-ids";
    return mayBeReordered ? "distinct" : this.#pick(["distinct", "distinct", "equal", "none"]);
  }

  #join(): Join {
    return this.#pick(["all", "all", "all", "settled", "settled-swallowing"]);
  }

  #placeBelow(join: Join, place: Place): Place {
    if (join === "all") return { ...place, mayThrow: false, mayFailNode: false };
    const mayAsk = place.mayAsk && (join === "settled" || this.#maySwallowQuestion());
    return { ...place, mayThrow: true, mayRepeat: true, mayAsk };
  }

  /** Only strict replay promises anything for a swallowed question, namely an error. */
  #maySwallowQuestion(): boolean {
    return this.#class === "strict" && this.#chance(0.3);
  }

  #chance(probability: number): boolean {
    return this.#random() < probability;
  }

  #pick<const T>(options: readonly T[]): T {
    return options[Math.floor(this.#random() * options.length)]!;
  }
}
