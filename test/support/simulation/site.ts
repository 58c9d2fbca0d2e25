/** One memory store in virtual time, on which the releases of an app follow each other. */
import { onTestFinished } from "vitest";
import {
  type App,
  type AppOptions,
  createApp,
  type DeployCheckOptions,
  type DeployReport,
} from "../../../adapters/app/mod.ts";
import { MemorySaver, type NodeRunContext, type Workflow } from "../../../src/mod.ts";
import { type VirtualPorts, virtualPorts } from "../../../src/testing/mod.ts";

export const hourMs = 3_600_000;

type Graphs = Readonly<Record<string, object>>;
type Options = Partial<AppOptions<Graphs>>;
type Handle = ReturnType<Workflow<unknown, unknown>["run"]>;

/** The graph under test is the one with the key `flow`. */
export class Site {
  readonly ports: VirtualPorts = virtualPorts();
  /** The labels of the tasks that have executed. */
  readonly effects: string[] = [];
  readonly options: Options;
  #app: App<Graphs> | undefined;

  constructor(options: Options = {}) {
    this.options = { store: new MemorySaver(), ports: this.ports, ...options };
    onTestFinished(() => this.stop());
  }

  get app(): App<Graphs> {
    return this.#app!;
  }

  task(ctx: Pick<NodeRunContext, "task">, name: string, label: string = name): Promise<void> {
    return ctx.task(name, () => void this.effects.push(label));
  }

  async deploy(graphs: Graphs): Promise<void> {
    await this.stop();
    this.#app = createApp({ ...this.options, name: crypto.randomUUID(), graphs });
    await this.#app.start();
    await this.ports.advance(3_000);
  }

  async stop(): Promise<void> {
    await (this.#app && this.ports.settle(this.#app.close()));
    this.#app = undefined;
  }

  /** Waits for the call, and then lets the runs react to it. */
  async act<T>(call: Promise<T>): Promise<T> {
    const result = await this.ports.settle(call);
    await this.ports.advance(3_000);
    return result;
  }

  /** The run's ID is also its thread's, and its default input. */
  async submit(id: string, input: unknown = id, options: object = {}): Promise<void> {
    await this.act(this.#flow.submit(input, { runId: id, threadId: id, ...options }));
  }

  async signal(threadId: string, name: string, payload: string | null = null): Promise<void> {
    await this.act(this.app.runs.signal({ threadId, name, payload }));
  }

  run(id: string): Handle {
    return this.#flow.run(id);
  }

  get(id: string): ReturnType<Handle["get"]> {
    return this.ports.settle(this.run(id).get());
  }

  check(graphs: Graphs, checkOptions?: DeployCheckOptions, options?: Options): Promise<DeployReport> {
    const app = createApp({ ...this.options, name: crypto.randomUUID(), graphs, ...options });
    return this.ports.settle(app.checkDeploy(checkOptions));
  }

  /** Returns each group of the check as `verdict COUNT: cause`, sorted. */
  async findings(...args: Parameters<Site["check"]>): Promise<string[]> {
    const { groups } = await this.check(...args);
    return groups.map(({ verdict, count, cause }) => `${verdict} ${count}: ${cause}`).sort();
  }

  get #flow(): Workflow<unknown, unknown> {
    return this.app.graphs.flow as Workflow<unknown, unknown>;
  }
}
