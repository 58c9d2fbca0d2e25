import {
  Command,
  type EntrypointOptions,
  entrypoint,
  type Interrupt,
  MemorySaver,
  type NodeRunContext,
} from "../../../../src/mod.ts";
import { type VirtualPorts, virtualPorts } from "../../../../src/testing/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";
import { abandonWaits, untilPause } from "../../../support/runs/until-pause.ts";

export type Program = (ctx: NodeRunContext) => unknown;
type Options = Partial<EntrypointOptions>;

export const dayMs = 86_400_000;
export const retryPolicy = { maxAttempts: 3, initialInterval: 5, logWarning: false, retryOn: () => true };

/** One thread in virtual time. Each run may have other code, as after a deploy. */
export class TestThread {
  readonly ports: VirtualPorts = virtualPorts();
  readonly saver: MemorySaver = new MemorySaver();
  readonly config = { threadId: "t" } as const;
  readonly effects: string[] = [];
  /** Set these to run the programs in an app, which children need. */
  children: object | undefined;
  #app: { close(options: { drainMs: number }): Promise<void> } | undefined;

  graph(program: Program, options: Options = {}) {
    const common = { name: "order", checkpointer: this.saver, ports: this.ports };
    return entrypoint({ ...common, ...options }, (_: unknown, ctx) => program(ctx));
  }

  /** Replaces the app by one with this program and the children, and returns its copy of the program. */
  async deploy(program: Program, options?: Options) {
    await this.ports.settle(Promise.resolve(this.#app?.close({ drainMs: 0 })));
    const order = entrypoint({ name: "order", ...options }, (_: unknown, ctx) => program(ctx));
    const app = await inApp({ ...this.children, order }, this.saver, this.ports);
    this.#app = app;
    return app.graphs.order;
  }

  async run(program: Program, input: unknown = "start", options?: Options): Promise<unknown> {
    if (this.children) {
      const order = await this.deploy(program, options);
      return await this.ports.settle(order.invoke(input, { ...this.config, onWait: "return" }));
    }
    const graph = this.graph(program, options);
    return this.ports.settle(untilPause(graph, input, this.config)).finally(() => abandonWaits(graph));
  }

  /** Ends the thread's first open question or wait. */
  async answer(program: Program, value: unknown = true, options?: Options): Promise<unknown> {
    const [first] = await this.open();
    return await this.run(program, new Command({ resume: { [first!.id]: value } }), options);
  }

  async open(): Promise<readonly Pick<Interrupt, "id" | "value">[]> {
    const state = await this.graph(() => undefined).getState({ threadId: "t" });
    return state!.tasks.flatMap(({ interrupts }) => interrupts);
  }

  /** Records an effect, and returns its name after `ms`. */
  readonly act = async (effect: string, ms = 1): Promise<string> => {
    this.effects.push(effect);
    await this.delay(ms);
    return effect;
  };

  /** Like `act`, but fails the first time. */
  readonly actFlakily = async (effect: string): Promise<string> => {
    const hasFailed = this.effects.includes(effect);
    await this.act(effect);
    if (hasFailed) return effect;
    throw new Error("outage");
  };

  delay(ms: number): Promise<void> {
    return new Promise((resolve) => this.ports.timers.after(ms, resolve));
  }

  get warnings(): unknown[] {
    return this.ports.lines.flatMap(({ level, fields }) => (level === "warn" && fields?.reason) || []);
  }
}

export function refusedWith(reason: string, ...mentions: string[]): Error {
  return errorWith("FailedPrecondition", { reason }, `docs/reference/replay.md#${reason}`, ...mentions);
}
