/** Callers that submit, answer and signal the runs of `shop-app.ts`. Each request goes to a random backend. */
import type { RunsApi } from "../../../src/run/api/runs-api.ts";
import { until } from "../../support/wait.ts";
import { type Deployment, timeoutMs } from "./shop-deployment.ts";

export const kinds = {
  order: {
    input: (run: string) => ({ run }),
    output: { steps: ["price", true, "charge", "pack", "mail"] },
    steps: ["price", "charge", "pack", "mail"],
  },
  agent: {
    input: (run: string) => ({ messages: [{ role: "user", content: run }] }),
    output: { messages: ["user", "assistant", "tool", "assistant", "tool", "assistant"].map((role) => ({ role })) },
    steps: ["look", "refund"],
  },
  job: { input: String, output: ["load", "check", true, "went", "save"], steps: ["load", "check", "save"] },
  sync: { input: String, output: ["read", "write"], steps: ["read", "write"] },
};
type Kind = keyof typeof kinds;

export class Traffic {
  /** The latest state of each run that has not succeeded. */
  readonly open = new Map<string, unknown>();
  readonly succeeded: { kind: Kind; run: string; output: unknown }[] = [];
  readonly #deployment: Deployment;
  readonly #random: () => number;
  readonly #errors: string[] = [];
  #count = 0;
  #isDisposed = false;

  constructor(deployment: Deployment, random: () => number) {
    this.#deployment = deployment;
    this.#random = random;
  }

  /** Submits a run of each kind, and drives it until it succeeds. It gets no answer until `mayAnswer` returns true. */
  startEach(mayAnswer: () => boolean = () => true, only = Object.keys(kinds) as Kind[]): string[] {
    return only.map((kind) => {
      const run = `${kind}-${++this.#count}`;
      this.open.set(run, "submitted");
      this.#drive(kind, run, mayAnswer).catch((error) => this.#errors.push(`${run}: ${error}`));
      return run;
    });
  }

  waitToBegin(runs: readonly string[]): Promise<void> {
    const hasBegun = (run: string) => this.#deployment.effects().some((effect) => effect.run === run);
    return this.#waitFor(`${runs} to begin`, () => runs.every(hasBegun));
  }

  waitToSucceed(runs: readonly string[]): Promise<void> {
    return this.#waitFor(`${runs} to succeed`, () => !runs.some((run) => this.open.has(run)));
  }

  /** Repeats the call while backends are unavailable, as a load balancer would. */
  async call<Method extends keyof RunsApi>(method: Method, argument: unknown, backends = this.#deployment.backends) {
    const send = async () => {
      if (this.#isDisposed) throw new Error("The test has ended.");
      const { address } = backends[Math.floor(this.#random() * backends.length)]!;
      const reply = await fetch(`http://${address}/${String(method)}`, {
        method: "POST",
        body: JSON.stringify([argument]),
      })
        .then((response) => response.json() as Promise<{ value?: unknown; error?: { code: string } }>)
        .catch(() => undefined);
      return reply?.error?.code !== "Unavailable" && reply;
    };
    const { value, error } = await until(send, { what: `a backend to answer ${String(method)}`, everyMs: 100 });
    if (error) throw new Error(`${String(method)} failed: ${JSON.stringify(error)}`);
    return value as NonNullable<RunsApi[Method]> extends (...args: never[]) => Promise<infer Result> ? Result : never;
  }

  [Symbol.dispose](): void {
    this.#isDisposed = true;
  }

  async #waitFor(what: string, condition: () => boolean): Promise<void> {
    await until(() => this.#errors.length > 0 || condition(), { what, timeoutMs, everyMs: 50 });
    if (this.#errors.length > 0) throw new Error(this.#errors.join("\n"));
  }

  async #drive(kind: Kind, run: string, mayAnswer: () => boolean): Promise<void> {
    const threadId = run;
    await this.call("submit", { graph: kind, runId: run, threadId, input: kinds[kind].input(run) });
    const poll = <T>(condition: () => Promise<T>) =>
      until(condition, { what: `run ${run}`, everyMs: 400, timeoutMs: 4 * timeoutMs });
    if (kind !== "sync") {
      const findQuestion = async () => {
        const view = await this.call("get", run);
        this.open.set(run, view);
        if (view.status !== "interrupted") return undefined;
        const { interrupts } = await this.call("getState", { threadId });
        // A sleep is an interrupt too.
        return interrupts.find(({ value }) => kind === "agent" || typeof value === "string");
      };
      const { id } = await poll(async () => mayAnswer() && (await findQuestion()));
      await this.call("resume", { threadId, runId: `${run}-answer`, answer: { [id]: true } });
    }
    if (kind === "job") await this.call("signal", { threadId, name: "go", payload: "went", idempotencyKey: run });
    this.open.set(run, "answered");
    const { output } = await poll(async () => {
      const result = await this.call("wait", run);
      this.open.set(run, result.run);
      if (["failed", "cancelled", "dead"].includes(result.run.status)) throw new Error(JSON.stringify(result.run));
      return result.run.status === "succeeded" && result;
    });
    this.succeeded.push({ kind, run, output });
    this.open.delete(run);
  }
}
