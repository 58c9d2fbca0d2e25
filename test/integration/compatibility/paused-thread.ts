/** Drives the one thread of a pausing program: with only a checkpointer up to release 0.6, and later in an app. */

import type { Saver } from "../../../src/mod.ts";
import { type Ports, systemPorts } from "../../../src/ports.ts";
import { root } from "../../support/imports.ts";
import { migrate } from "../../support/migrate.ts";
import { checkoutRelease, type Release, releases } from "../../support/releases.ts";
import { until } from "../../support/wait.ts";
import { loadPublicApi, type PublicApi, type ReleasedTimers } from "./checkout.ts";
import { answerTo, hourMs, type PausingProgram, type Tools } from "./paused-programs.ts";
import { region } from "./sample-app.ts";
import { loadAppApi } from "./steps-in-flight.ts";
import type { RawStore } from "./store-dumps.ts";

export interface ThreadOptions {
  readonly store: RawStore;
  readonly program: PausingProgram;
  /** Receives the names of the side effects. */
  readonly effects: string[];
  readonly replay?: "strict" | undefined;
  /** Receives the reasons of this checkout's warnings. */
  readonly warnings?: unknown[];
}

/** The value of a wait's interrupt. The programs' questions are strings, which have neither field. */
interface Wait {
  readonly type?: "sleep" | "signal" | "children";
  readonly name?: string;
}

const threadId = "thread";
/** A sleep that begins on this clock is over by the time this checkout looks at it. With `sync`, the store's clock is not used. */
const pastPorts: Ports = {
  ...systemPorts,
  clock: { ...systemPorts.clock, wallMs: () => Date.now() - 2 * hourMs, sync: () => undefined },
};

export async function openInRelease(release: Release, options: ThreadOptions) {
  if (releases.indexOf(release) >= releases.indexOf("0.7.0"))
    return await openInApp(options, checkoutRelease(release), pastPorts);
  const api = await loadPublicApi(checkoutRelease(release), [".", "./node", "./postgres", "./redis", "./sqlite"]);
  (api as unknown as { install?(): void }).install?.();
  const checkpointer = options.store.open(api);
  await checkpointer.setup();
  const { program } = defineGraphs(api, options, { checkpointer, ports: pastPorts });
  return {
    ...driveThread(api, program, checkpointer, release === "0.1.0" ? {} : { onWait: "return" }),
    async [Symbol.asyncDispose]() {
      await (program as ReleasedTimers).stopTimers?.();
      await checkpointer.close();
    },
  };
}

export async function openInApp(options: ThreadOptions, checkout = root, ports?: Ports) {
  const api = await loadAppApi(checkout);
  const store = options.store.open(api);
  const graphs = defineGraphs(api, options);
  if (checkout === root) await migrate(store, graphs);
  const app = api.createApp({
    name: "paused",
    graphs,
    store,
    region,
    ...(ports && { ports }),
    logger: { log: (_level, _text, fields) => fields?.reason && options.warnings?.push(fields.reason) },
  });
  await app.start();
  return {
    ...driveThread(api, app.graphs.program, store, { onWait: "return" }),
    async [Symbol.asyncDispose]() {
      await app.close();
      await store.close();
    },
  };
}

function defineGraphs(api: PublicApi, { program, effects, replay }: ThreadOptions, storeOptions: object = {}) {
  const children: object[] = [];
  const tools: Tools = {
    api,
    effect(name) {
      effects.push(name);
      return name;
    },
    child(graph) {
      children.push(graph);
      return graph;
    },
  };
  const run = program.define(tools);
  const options = { name: "program", ...storeOptions, ...(replay && { replay }) };
  return {
    program: api.entrypoint(options, (_: string, ctx) => run(ctx)),
    ...(children[0] && { child: children[0] }),
  };
}

function driveThread(
  api: PublicApi,
  graph: ReturnType<typeof defineGraphs>["program"],
  saver: Saver,
  waitOptions: { readonly onWait?: "return" },
) {
  const config = { threadId, ...waitOptions };
  const readState = async () => (await graph.getState({ threadId }))!;
  const readPauses = async () =>
    (await readState()).tasks
      .flatMap(({ interrupts }) => interrupts)
      .filter(({ value }) => (value as Wait).type !== "children");
  const isFinished = async () => (await readState()).next.length === 0;
  /** Waits until the thread has finished, or is idle at a pause that is not only a wait for running children. */
  const waitForNextPause = (endedId?: string) =>
    until(
      async () => {
        const runs = await saver.listRuns({ statuses: ["queued", "running"], limit: 1 });
        if (runs.length > 0) return false;
        const pauses = await readPauses();
        return (await isFinished()) || (pauses.length > 0 && pauses.every(({ id }) => id !== endedId));
      },
      { what: "the thread to pause or finish" },
    );

  return {
    isFinished,
    waitForNextPause,
    readOutput: async () => (await readState()).values,
    retry: () => graph.invoke(null, config),
    async start() {
      await graph.invoke("", config);
      await waitForNextPause();
    },
    /** Answers the first question, sends the awaited signal, or waits for the sleep to end. */
    async endPause() {
      const [pause] = await readPauses();
      // An app may have ended the sleep already.
      if (!pause) return void (await waitForNextPause());
      const { type, name = "" } = pause.value as Wait;
      if (type === "signal") await graph.signal(threadId, name, answerTo(name));
      if (!type) await graph.invoke(new api.Command({ resume: { [pause.id]: answerTo(pause.value) } }), config);
      await waitForNextPause(pause.id);
    },
  };
}
