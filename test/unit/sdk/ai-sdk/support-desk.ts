/** A support agent on a one-slot cluster. Its model follows the user's latest message, which reads "NAME COMMAND". */
import type { LanguageModelV4Prompt } from "@ai-sdk/provider";
import { z } from "zod";
import { Worker } from "../../../../src/cluster/worker/worker.ts";
import { createReactAgent, entrypoint, tool } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { liveRuns } from "../../../../src/run/store/run-store-interface.ts";
import { type ChatHandlerOptions, chatHandler } from "../../../../src/sdk/ai-sdk/mod.ts";
import type { FetchHandler } from "../../../../src/server/http/cors.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/model/scripted-model.ts";
import { InProcessCluster } from "../../../integration/features/in-process-cluster.ts";
import { openDataApi } from "../../../support/data-api.ts";
import { until } from "../../../support/wait.ts";

/** `flaky` pays and then fails once, `down` fails once, and `slow` runs until `release`. The others name a tool, or none. */
export const commands = ["chat", "pay", "flaky", "down", "slow", "order", "refund"] as const;

export class SupportDesk {
  readonly prompts: LanguageModelV4Prompt[] = [];
  /** The name of the message behind each execution of a tool. */
  readonly effects: string[] = [];
  /** The name of the message that each first response of a turn was for. */
  readonly answered: string[] = [];
  readonly #options: Partial<ChatHandlerOptions>;
  readonly #failed: Set<string> = new Set();
  readonly #releases: Set<() => void> = new Set();
  readonly #occupant = entrypoint({ name: "occupant" }, (_input: number, { signal }) => this.#block(signal));
  #agent = this.#build(0);
  #deploys = 0;
  #lastFailure: string | undefined;
  #cluster!: InProcessCluster;
  #handler!: FetchHandler;

  private constructor(options: Partial<ChatHandlerOptions>) {
    this.#options = options;
  }

  static async open(options: Partial<ChatHandlerOptions>): Promise<SupportDesk> {
    const desk = new SupportDesk(options);
    desk.#cluster = await InProcessCluster.start(desk.#plans, { workers: 1, worker: { slots: 1 } });
    desk.#startBackend();
    return desk;
  }

  readonly customer: FetchHandler = (request) => this.#handler(request);
  readonly staff: FetchHandler = (request) => {
    request.headers.set("x-staff", "yes");
    return this.#handler(request);
  };

  /** Whether a tool or another customer holds the only slot. */
  get isBlocked(): boolean {
    return this.#releases.size > 0;
  }

  /** Whether the latest model call was for this message, and failed. */
  hasFailed(name: string): boolean {
    return this.#lastFailure === name;
  }

  async occupyWorker(): Promise<void> {
    const threadId = systemPorts.ids.next();
    await this.#cluster.bind(this.#occupant as never).start(0 as never, { threadId }, []);
    await until(() => this.isBlocked, { what: "the other customer's run" });
  }

  release(): void {
    for (const release of this.#releases) release();
  }

  /** Replaces the worker and the backend with a release that has another system prompt. */
  async deploy(): Promise<void> {
    const { workers, saver } = this.#cluster;
    const old = workers[0]!;
    this.#agent = this.#build(++this.#deploys);
    const worker = new Worker({ graphs: this.#plans, saver, ports: systemPorts, slots: 1 });
    await worker.start();
    workers[0] = worker;
    this.#cluster.disconnect();
    await old.close();
    this.#startBackend();
  }

  async hasLiveRuns(): Promise<boolean> {
    return !(await liveRuns(this.#cluster.saver, "c1").next()).done;
  }

  /** Returns the interrupt IDs that the console's Inbox offers to staff, by the name of their message. */
  async readInbox(): Promise<Record<string, string>> {
    const { threads } = await openDataApi(this.#cluster.saver).searchThreads({ threadId: "c1", inbox: true });
    const state = threads.length > 0 ? await this.#cluster.bind(this.#agent).getState({ threadId: "c1" }) : undefined;
    const requests = (state?.interrupts ?? []).flatMap(({ id, value }) => {
      const { approver, input } = value as { approver?: string; input: { name: string } };
      return approver ? [[input.name, id]] : [];
    });
    return Object.fromEntries(requests);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.release();
    await this.#cluster[Symbol.asyncDispose]();
  }

  get #plans() {
    return [this.#agent.plan, this.#occupant.plan];
  }

  #startBackend(): void {
    this.#handler = chatHandler(this.#cluster.bind(this.#agent), {
      authorize: ({ request }) => (request.headers.has("x-staff") ? { user: "sam", staff: true } : { user: "ann" }),
      maxWaitMs: 0,
      onError: () => undefined,
      ...this.#options,
    });
  }

  #build(release: number) {
    const common = { description: "A tool.", input: z.object({ name: z.string() }) };
    const execute = ({ name }: { name: string }) => `done ${this.effects[this.effects.push(name) - 1]}`;
    const tools = [
      tool({ ...common, name: "pay", execute }),
      tool({ ...common, name: "order", approval: true, execute }),
      tool({ ...common, name: "refund", approver: "staff", execute }),
      tool({
        ...common,
        name: "slow",
        execute: (input, { signal }) => Promise.resolve(execute(input)).finally(() => this.#block(signal)),
      }),
    ];
    const llm = scriptedModel(({ prompt }) => this.#respond(prompt));
    return createReactAgent({ name: "desk", llm, tools, system: `Release ${release}`, maxRetries: 0 });
  }

  #respond(prompt: LanguageModelV4Prompt) {
    this.prompts.push(prompt);
    const [name = "", command] = userTexts(prompt).at(-1)!.split(" ");
    const isFirstCall = prompt.at(-1)!.role === "user";
    this.#lastFailure = undefined;
    if (command === (isFirstCall ? "down" : "flaky") && !this.#failed.has(name)) {
      this.#failed.add(name);
      this.#lastFailure = name;
      return new Error("The account is out of credit.");
    }
    if (isFirstCall) this.answered.push(name);
    if (!isFirstCall || command === "chat" || command === "down") return `Answer ${this.prompts.length} to ${name}`;
    return toolCall(command === "flaky" ? "pay" : command!, { name }, `call-${this.prompts.length}`);
  }

  async #block(signal: AbortSignal): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    const release = () => resolve(void this.#releases.delete(release));
    this.#releases.add(release);
    signal.addEventListener("abort", release);
    if (signal.aborted) release();
    await promise;
  }
}

export function userTexts(prompt: LanguageModelV4Prompt): string[] {
  return prompt.flatMap((message) =>
    message.role === "user" ? message.content.flatMap((part) => (part.type === "text" ? [part.text] : [])) : [],
  );
}
