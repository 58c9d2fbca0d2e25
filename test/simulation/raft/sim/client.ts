import { findViolation, type Model, type Operation } from "./linearizability-checker.ts";
import type { Member, SimContext } from "./member.ts";
import { InvariantViolation } from "./simulator.ts";
import type { Request, Result, StateMachine } from "./state-machine.ts";

export interface ClientInput {
  /** The request ID, or 0 for a read. */
  readonly id: number;
  readonly run: number;
  readonly op: Request["op"] | "read";
  readonly attempt: number;
  readonly worker: number;
}

type ClientOutput = Result | "absent";

/** The sequential specification of one run, written independently of the state machine. */
export const singleRunModel: Model<ClientOutput, ClientInput, ClientOutput> = {
  initial: "absent",
  step: (state, { op, attempt, worker }, output) => {
    let next = state;
    let expected = state;
    if (op === "admit") {
      next = state === "absent" ? { attempt: 0, worker: 0, epoch: 0 } : state;
      expected = next;
    }
    if (typeof state === "object") {
      if (op === "finish") next = "absent";
      if (op === "next" || (op === "assign" && attempt > state.attempt)) {
        next = { attempt: op === "next" ? state.attempt + 1 : attempt, worker, epoch: 0 };
        expected = next;
      }
    }
    return output === undefined || formatOutput(expected) === formatOutput(output) ? next : undefined;
  },
  key: formatOutput,
  isReadOnly: ({ op, attempt, worker }, output) => {
    if (op === "read" || output === "absent") return true;
    return op === "assign" && output !== undefined && (output.attempt !== attempt || output.worker !== worker);
  },
};

/** Omits the epoch, which is shared by all runs and verified by the invariant checker. */
function formatOutput(output: ClientOutput): string {
  return typeof output === "object" ? `${output.attempt} ${output.worker}` : "absent";
}

type Call = {
  -readonly [Key in keyof Operation<ClientInput, ClientOutput>]: Operation<ClientInput, ClientOutput>[Key];
};

/** The client calls made to one cluster, with their results. */
export class History {
  readonly calls: Set<Call> = new Set();
  runs = 0;
  /** The IDs of acknowledged requests, which must never be lost. */
  readonly acknowledged: number[] = [];
  /** The runs that clients currently send requests for. */
  readonly activeRuns: number[] = [];

  /** Only calls that some member accepted are recorded. The others must have no effect. */
  add(call: Call): void {
    this.calls.add(call);
  }

  /**
   * Throws if the history is not linearizable. Calls without a response take their result from the final state machine.
   */
  check(machine: StateMachine): void {
    const accepted = new Set([...this.calls].map(({ input }) => input.id));
    const rejected = [...machine.results.keys()].find((id) => !accepted.has(id));
    if (rejected !== undefined) throw new InvariantViolation(`rejected request ${rejected} was applied`);
    const done: Call[] = [];
    for (const call of this.calls) {
      const { id } = call.input;
      if (call.output !== undefined) done.push(call);
      else if (machine.results.has(id)) done.push({ ...call, output: machine.results.get(id) ?? "absent" });
    }
    for (const [run, calls] of Map.groupBy(done, ({ input }) => input.run)) {
      const violation = findViolation(calls, singleRunModel);
      if (!violation) continue;
      const { input, output } = violation;
      throw new InvariantViolation(`not linearizable: ${input.op} of run ${run} returned ${formatOutput(output!)}`);
    }
  }
}

type Send = (member: Member, done: (output: ClientOutput) => void) => boolean;

const maxActiveRuns = 4;

/** Sends one request at a time to a random member, and retries if the outcome is unknown. */
export class Client {
  /** The number of calls without a response. */
  pendingCalls = 0;
  #thinkTimeMs = 0;
  #stopped = false;
  readonly #id: number;
  readonly #context: SimContext;
  readonly #history: History;
  readonly #members: () => readonly Member[];
  readonly #maxRetries: number;
  #reads = 0;

  constructor(id: number, context: SimContext, history: History, members: () => readonly Member[], maxRetries: number) {
    this.#id = id;
    this.#context = context;
    this.#history = history;
    this.#members = members;
    this.#maxRetries = maxRetries;
  }

  /** Starts sending random requests, with pauses of up to `thinkTimeMs`. */
  start(thinkTimeMs: number): void {
    this.#thinkTimeMs = thinkTimeMs;
    this.#scheduleNext();
  }

  /** Also stops retrying the current request. */
  stop(): void {
    this.#stopped = true;
  }

  #scheduleNext(): void {
    const { sim } = this.#context;
    if (this.#stopped || this.#thinkTimeMs === 0) return;
    sim.after(sim.between(0, this.#thinkTimeMs), () => this.#sendRandomRequest());
  }

  #sendRandomRequest(): void {
    if (this.#stopped) return;
    const { sim } = this.#context;
    const { activeRuns } = this.#history;
    if (activeRuns.length === 0 || sim.chance(0.08)) {
      const run = ++this.#history.runs;
      activeRuns.push(run);
      if (activeRuns.length > maxActiveRuns) activeRuns.shift();
      this.request(run, "admit");
      return;
    }
    const run = sim.pick(activeRuns);
    if (sim.chance(0.4)) this.read(run);
    else this.request(run, sim.pick(["assign", "assign", "assign", "next", "next", "next", "finish"]));
  }

  request(run: number, op: Request["op"], target?: Member): void {
    const { sim, requests, checker } = this.#context;
    const request = { id: requests.length, run, op, attempt: 1 + sim.randomInt(6), worker: 1 + sim.randomInt(9) };
    requests.push(request);
    this.#attempt(this.#call(request), target, (member, done) => {
      return member.propose(request, sim.randomInt(60), (result) => {
        this.#history.acknowledged.push(request.id);
        checker.onClientResult(run, result);
        done(result ?? "absent");
      });
    });
  }

  read(run: number, target?: Member): void {
    this.#attempt(this.#call({ id: 0, run, op: "read", attempt: 0, worker: 0 }), target, (member, done) => {
      return member.read(`${this.#id}.${this.#reads++}`, (runs) => {
        const assignment = runs.get(run);
        this.#context.checker.onClientResult(run, assignment);
        done(assignment ?? "absent");
      });
    });
  }

  #call(input: ClientInput): Call {
    this.pendingCalls++;
    return { input, output: undefined, calledAt: this.#context.sim.timestamp(), returnedAt: Number.POSITIVE_INFINITY };
  }

  /** `send` returns false if the member rejected the call. */
  #attempt(call: Call, target: Member | undefined, send: Send, tries = 0): void {
    const { sim } = this.#context;
    let open = true;
    const close = (next: () => void) => () => {
      if (!open) return;
      open = false;
      next();
    };
    const retry = close(() => {
      if (tries < this.#maxRetries && !this.#stopped && call.output === undefined)
        this.#attempt(call, target, send, tries + 1);
      else this.#scheduleNext();
    });
    const member = target ?? sim.pick(this.#members());
    const isAccepted =
      member?.alive &&
      send(member, (output) => {
        // The first response counts, whichever attempt it belongs to.
        if (call.output !== undefined) return;
        call.output = output;
        call.returnedAt = sim.timestamp();
        this.pendingCalls--;
        close(() => this.#scheduleNext())();
      });
    if (isAccepted) this.#history.add(call);
    sim.after(isAccepted ? sim.between(200, 1_000) : sim.between(10, 300), retry);
  }
}
