import type { FeatureName } from "../app/features.ts";
import { deploy, measureCpu, type System } from "../harness/deployment.ts";
import type { Row } from "../harness/report.ts";

/** The large size of each case. The cost of one operation should be no higher there than at the small size. */
const largeSizes: Readonly<Record<FeatureName, number>> = {
  "a run of one key": 200,
  "a run of a shared limit": 200,
  "joining a busy key": 200,
  "the status of the last run in a line": 200,
  "a task after Date, random and a UUID": 400,
  "ctx.store in a body": 400,
  "a task without an id in an async map": 400,
  "a task with one attempt": 400,
  "a task with progress of that many KiB": 200,
  "sending a signal that queues": 400,
  "consuming a queued signal": 400,
  "an event with one listener": 200,
  "a run that an event cancels": 200,
  "a repeated runId": 200,
  "a throttled run": 200,
  "a submission with a signal": 200,
  "an answer": 200,
  "a retry": 200,
  "ctx.recordUsage": 400,
  "a tool call with state": 100,
  "a steering message": 100,
};
const smallSize = 20;

/** The features of jobs, of a workflow's body and of agents, each at a small and a large size. The figures are per operation. */
export async function* features(system: System, quick: boolean): AsyncGenerator<Row> {
  await using deployment = await deploy(system);
  const post = async (body: object): Promise<number> =>
    await (await fetch(`${deployment.url}/features`, { method: "POST", body: JSON.stringify(body) })).json();
  const measure = async (name: string, size: number): Promise<Row> => {
    await post({ name, size });
    const { cpu } = await measureCpu(deployment, async () => Array.from({ length: await post({}) }));
    return { case: name, size, ...cpu };
  };
  for (const [name, largeSize] of Object.entries(largeSizes)) {
    // The first round only warms up. Every case does that, because they share most of their code.
    if (!quick) await measure(name, smallSize);
    if (system.cases && !system.cases.test(name)) continue;
    for (const size of quick ? [4] : [smallSize, largeSize]) yield await measure(name, size);
  }
}
