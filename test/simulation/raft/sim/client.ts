import { findViolation, type Model, type Operation } from "./linearizability-checker.ts";
import type { Member, SimContext } from "./member.ts";
import { InvariantViolation } from "./simulator.ts";
import type { Answer, Machine, Request } from "./state-machine.ts";

export interface ClientInput {
  /** The request ID, or 0 for a read. */
  readonly id: number;
  readonly run: number;
  readonly op: Request["op"] | "read";
  readonly attempt: number;
  readonly worker: number;
}

type ClientOutput = Answer | "absent";

/** The sequential specification of one run, written independently of the state machine. */
export const singleRunModel: Model<ClientOutput, ClientInput, ClientOutput> = {
  initial: "absent",
  after: (state, { op, attempt, worker }, output) => {
    let next = state;
    let answer = state;
    if (op === "admit") {
      next = state === "absent" ? { attempt: 0, worker: 0, epoch: 0 } : state;
      answer = next;
    }
    if (typeof state === "object") {
      if (op === "finish") next = "absent";
      if (op === "next" || (op === "assign" && attempt > state.attempt)) {
        next = { attempt: op === "next" ? state.attempt + 1 : attempt, worker, epoch: 0 };
        answer = next;
      }
    }
    return output === undefined || print(answer) === print(output) ? next : undefined;
  },
  key: print,
  onlyReads: ({ op, attempt, worker }, output) => {
    if (op === "read" || output === "absent") return true;
    return op === "assign" && output !== undefined && (output.attempt !== attempt || output.worker !== worker);
  },
};

/** Omits the epoch, which is shared by all runs and verified by the invariant checker. */
function print(told: ClientOutput): string {
  return typeof told === "object" ? `${told.attempt} ${told.worker}` : "absent";
}

type Call = {
  -readonly [Key in keyof Operation<ClientInput, ClientOutput>]: Operation<ClientInput, ClientOutput>[Key];
};

/** The client calls made to one cluster, with their results. */
export class History {
  readonly calls: Set<Call> = new Set();
  runs = 0;
  /** The IDs of acknowledged requests, which must never be lost. */
  readonly answered: number[] = [];
  /** The runs that clients currently send requests for. */
  readonly open: number[] = [];

  /** Only calls that some member accepted are recorded. The others must have no effect. */
  add(call: Call): void {
    this.calls.add(call);
  }

  /**
   * Throws if the history is not linearizable. Calls without a response take their result from the final state machine.
   */
  check(machine: Machine): void {
    const taken = new Set([...this.calls].map(({ input }) => input.id));
    const refused = [...machine.answers.keys()].find((id) => !taken.has(id));
    if (refused !== undefined) throw new InvariantViolation(`rejected request ${refused} was applied`);
    const done: Call[] = [];
    for (const call of this.calls) {
      const { id } = call.input;
      if (call.output !== undefined) done.push(call);
      else if (machine.answers.has(id)) done.push({ ...call, output: machine.answers.get(id) ?? "absent" });
    }
    for (const [run, calls] of Map.groupBy(done, ({ input }) => input.run)) {
      const wrong = findViolation(calls, singleRunModel);
      if (!wrong) continue;
      const { input, output } = wrong;
      throw new InvariantViolation(`not linearizable: ${input.op} of run ${run} returned ${print(output!)}`);
    }
  }
}

type Ask = (member: Member, done: (told: ClientOutput) => void) => boolean;

const openMax = 4;

/** Sends one request at a time to a random member, and retries if the outcome is unknown. */
export class Client {
  /** The number of calls without a response. */
  open = 0;
  #restMs = 0;
  #stopped = false;
  readonly #id: number;
  readonly #common: SimContext;
  readonly #history: History;
  readonly #members: () => readonly Member[];
  readonly #triesMax: number;
  #reads = 0;

  constructor(id: number, common: SimContext, history: History, members: () => readonly Member[], triesMax: number) {
    this.#id = id;
    this.#common = common;
    this.#history = history;
    this.#members = members;
    this.#triesMax = triesMax;
  }

  /** Starts sending random requests, with pauses of up to `thinkTimeMs`. */
  go(restMs: number): void {
    this.#restMs = restMs;
    this.#rest();
  }

  /** Also stops retrying the current request. */
  stop(): void {
    this.#stopped = true;
  }

  #rest(): void {
    const { sim } = this.#common;
    if (this.#stopped || this.#restMs === 0) return;
    sim.after(sim.between(0, this.#restMs), () => this.#begin());
  }

  #begin(): void {
    if (this.#stopped) return;
    const { sim } = this.#common;
    const { open } = this.#history;
    if (open.length === 0 || sim.chance(0.08)) {
      const run = ++this.#history.runs;
      open.push(run);
      if (open.length > openMax) open.shift();
      this.request(run, "admit");
      return;
    }
    const run = sim.pick(open);
    if (sim.chance(0.4)) this.read(run);
    else this.request(run, sim.pick(["assign", "assign", "assign", "next", "next", "next", "finish"]));
  }

  request(run: number, op: Request["op"], at?: Member): void {
    const { sim, requests, checker } = this.#common;
    const request = { id: requests.length, run, op, attempt: 1 + sim.whole(6), worker: 1 + sim.whole(9) };
    requests.push(request);
    this.#try(this.#call(request), at, (member, done) => {
      return member.propose(request, sim.whole(60), (answer) => {
        this.#history.answered.push(request.id);
        checker.hears(run, answer);
        done(answer ?? "absent");
      });
    });
  }

  read(run: number, at?: Member): void {
    this.#try(this.#call({ id: 0, run, op: "read", attempt: 0, worker: 0 }), at, (member, done) => {
      return member.read(`${this.#id}.${this.#reads++}`, (runs) => {
        const owned = runs.get(run);
        this.#common.checker.hears(run, owned);
        done(owned ?? "absent");
      });
    });
  }

  #call(input: ClientInput): Call {
    this.open++;
    return { input, output: undefined, calledAt: this.#common.sim.moment(), returnedAt: Number.POSITIVE_INFINITY };
  }

  /** `send` returns false if the member rejected the call. */
  #try(call: Call, at: Member | undefined, ask: Ask, tries = 0): void {
    const { sim } = this.#common;
    let open = true;
    const close = (next: () => void) => () => {
      if (!open) return;
      open = false;
      next();
    };
    const again = close(() => {
      if (tries < this.#triesMax && !this.#stopped && call.output === undefined) this.#try(call, at, ask, tries + 1);
      else this.#rest();
    });
    const member = at ?? sim.pick(this.#members());
    const isTaken =
      member?.alive &&
      ask(member, (told) => {
        // The first response counts, whichever attempt it belongs to.
        if (call.output !== undefined) return;
        call.output = told;
        call.returnedAt = sim.moment();
        this.open--;
        close(() => this.#rest())();
      });
    if (isTaken) this.#history.add(call);
    sim.after(isTaken ? sim.between(200, 1_000) : sim.between(10, 300), again);
  }
}
