/** Runs turns in an app or on a cluster whose workers can be lost, and reads their responses as a page does. */
import { AbstractChat, type ChatOnToolCallCallback, type ChatState, DefaultChatTransport, type UIMessage } from "ai";
import { onTestFinished } from "vitest";
import { type App, type AppOptions, createApp } from "../../../../adapters/app/mod.ts";
import { AgentmaticError, MemorySaver, type NodeContext, type Saver } from "../../../../src/mod.ts";
import { type DurableTurn, type DurableTurnOptions, durableTurn } from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { InProcessCluster } from "../../features/in-process-cluster.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";

export type Body = (input: Wire, context: NodeContext) => unknown;
export type Answer = DurableTurn<Wire, Response>;

export const ann = { user: "ann", threadId: "chat" };

export async function startApp(
  body: Body,
  turnOptions: Partial<DurableTurnOptions<Wire>> = {},
  appOptions: Partial<AppOptions> = {},
): Promise<{ answer: Answer; app: App<{ answer: Answer }> }> {
  const graphs = { answer: durableTurn({ name: "chat", ...turnOptions }, body) as Answer };
  const defaults = { name: crypto.randomUUID(), store: new MemorySaver(), logger: { log() {} } };
  const app = createApp({ ...defaults, ...appOptions, graphs });
  onTestFinished(() => app.close({ drainMs: 0 }));
  await app.start();
  return { answer: app.graphs.answer, app };
}

/** Says for each write of a worker whether the worker is lost, and if so whether the write has reached the store. */
export type Fault = () => "before" | "after" | undefined;

export async function startCluster(
  body: Body,
  fault: Fault,
  turnOptions: Partial<DurableTurnOptions<Wire>> = {},
): Promise<{ answer: Answer; saver: Saver }> {
  const store = new MemoryStore();
  const perWorker = [0, 1].map(() => ({ saver: losingSaver(store, fault) }));
  const { plan } = durableTurn({ name: "chat", ...turnOptions }, body).graph;
  const cluster = await InProcessCluster.start([plan], { saver: () => new MemorySaver({ store }), perWorker });
  onTestFinished(() => cluster[Symbol.asyncDispose]());
  const binding = { checkpointer: cluster.saver, cluster: { runner: () => cluster.coordinator } };
  return { answer: durableTurn({ name: "chat", ...binding }, body) as Answer, saver: cluster.saver };
}

/** Returns a fault that strikes at the first write after each call of `arm`, before that write is stored. */
export function armedFault(): Fault & { arm(): void } {
  let isArmed = false;
  const fault = () => {
    const strikes = isArmed;
    isArmed = false;
    return strikes ? "before" : undefined;
  };
  const arm = () => {
    isArmed = true;
  };
  return Object.assign(fault, { arm });
}

function losingSaver(store: MemoryStore, fault: Fault): Saver {
  const saver: Wire = new MemorySaver({ store });
  const lostFences = new Set<string>();
  for (const method of ["commit", "putWrites"]) {
    const write = saver[method].bind(saver);
    saver[method] = async (batch: Wire[]) => {
      const fence = JSON.stringify(batch[0].fence);
      const loss = lostFences.has(fence) ? "before" : batch.some(({ finish }) => finish) ? undefined : fault();
      if (loss) lostFences.add(fence);
      const results = loss === "before" ? undefined : await write(batch);
      if (loss) throw new AgentmaticError("FencedOut", "The test has taken the thread.");
      return results;
    };
  }
  return saver;
}

export async function chunksOf(response: Response | Promise<Response>): Promise<Wire[]> {
  const text = await (await response).text();
  return [...text.matchAll(/^data: (\{.*)$/gm)].map((match) => JSON.parse(match[1]!));
}

export interface Routes {
  post(messages: UIMessage[]): Promise<Response>;
  resume?(): Promise<Response>;
}

export function routesOf(answer: Pick<Answer, "resume"> & ((...args: Wire[]) => Promise<Response>), run = ann): Routes {
  return {
    post: (messages) => answer({ messages }, run),
    resume: () => answer.resume(run.threadId, { user: run.user }),
  };
}

/** The AI SDK's own chat client, which `useChat` wraps. */
export class Page extends AbstractChat<UIMessage> {
  constructor(
    routes: Routes | { fetch: (...args: Wire[]) => Promise<Response> },
    messages: UIMessage[] = [],
    onToolCall?: ChatOnToolCallCallback,
  ) {
    const state: ChatState<UIMessage> = {
      status: "ready",
      error: undefined,
      messages,
      pushMessage: (message) => void state.messages.push(structuredClone(message)),
      popMessage: () => void state.messages.pop(),
      replaceMessage: (index, message) => void state.messages.splice(index, 1, structuredClone(message)),
      snapshot: (value) => structuredClone(value),
    };
    const fetch =
      "fetch" in routes
        ? routes.fetch
        : (_url: unknown, init?: RequestInit) =>
            init?.method === "GET" ? routes.resume!() : routes.post(JSON.parse(init!.body as string).messages);
    let count = messages.length * 100;
    super({
      state,
      ...(onToolCall && { onToolCall }),
      transport: new DefaultChatTransport({ fetch: fetch as never }),
      generateId: () => `page-${count++}`,
    });
  }

  get transcript(): string[] {
    return this.messages.map(summarize);
  }
}

export function summarize({ parts }: UIMessage): string {
  const shown = parts.filter(({ type }) => type !== "step-start") as Wire[];
  return shown.map((part) => part.text ?? part.data ?? part.output ?? part.state).join(" | ");
}
