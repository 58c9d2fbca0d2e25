/** LangGraph's SDK with stream protocol v1, and `useStream` with protocol v2. */
import { Client as SdkClient } from "@langchain/langgraph-sdk";
import { until } from "../../../support/wait.ts";
import { collect, type Wire } from "../../langgraph-api/test-cluster.ts";
import { context } from "../deployment.ts";
import { trackRunEnds } from "../run-end-tracker.ts";
import { clientOptions, graphName, openStreamController, threadId } from "../stock-clients.ts";
import { approveAll, type Driver, input, toShown } from "./driver.ts";

const config = { configurable: context };

export const langGraphV1: Driver = {
  cannot: {},
  connect(deployment, user) {
    const { runs } = new SdkClient(clientOptions(deployment.fetchAs(user)));
    const stream = async (options: Wire) => {
      const events = await collect(runs.stream(threadId, graphName, { streamMode: "values", ...options }));
      const failure = events.find(({ event }) => event === "error");
      if (failure) throw new Error(JSON.stringify(failure.data));
      const states = events.filter(({ event }) => event === "values").map(({ data }) => data);
      return toShown(
        states.findLast(({ messages }) => messages),
        states.flatMap((state) => state.__interrupt__ ?? []),
      );
    };
    return {
      submit: () => stream({ input, config, webhook: deployment.webhookReceiver.url, ifNotExists: "create" }),
      approve: (ids) => stream({ command: { resume: approveAll(ids) } }),
      retry: async () => toShown(await runs.wait(threadId, graphName, { input: null })),
      async rejoin() {
        const [latest] = await runs.list(threadId);
        const values: Wire = await runs.join(threadId, latest!.run_id);
        if (values.__error__) throw new Error(JSON.stringify(values.__error__));
        return toShown(values);
      },
      cancel: async () => await runs.cancel(threadId, await deployment.submittedId()),
    };
  },
};

export const langGraphV2: Driver = {
  cannot: {
    webhook: "the protocol's run.start has no such field",
  },
  connect(deployment, user) {
    let page: Wire;
    const connections = trackRunEnds(deployment.fetchAs(user));
    const act = async (action: () => Promise<void>, answered: readonly string[] = []) => {
      page ??= await openStreamController(connections.send);
      await action();
      await connections.waitForRunEnd();
      const settled = async () => {
        const { error, isLoading, messages, interrupts } = page.rootStore.getSnapshot();
        if (error) throw error;
        const shown = toShown({ messages }, interrupts);
        if (isLoading || shown.interruptIds.some((id) => answered.includes(id))) return undefined;
        const isCancelled = async () => (await deployment.storedRuns()).at(-1)!.state.status === "cancelled";
        return (shown.text || interrupts.length > 0 || (await isCancelled())) && shown;
      };
      return await until(settled, { what: "the page to show an answer or a question" });
    };
    return {
      submit: () => act(() => page.submit(input, { config })),
      approve: (ids) => act(() => page.respondAll(approveAll(ids)), ids),
      retry: () => act(() => page.submit(null)),
      cancel: langGraphV1.connect(deployment, user).cancel,
    };
  },
};
