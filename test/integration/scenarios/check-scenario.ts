/** Plays a scenario, and checks that its insertions changed nothing that the owner relies on. */
import { expect, onTestFailed } from "vitest";
import { isEnding } from "../../../src/run/run-record.ts";
import { readAnswer } from "../../../src/storage/waits/resumes/approver-documents.ts";
import { until } from "../../support/wait.ts";
import { actingFor, context, Deployment, owner, region, staff, tenant } from "./deployment.ts";
import { type Client, type Shown, toShown } from "./drivers/driver.ts";
import { startUpstash } from "./edge-platform.ts";
import type { InsertionName } from "./insertions.ts";
import { usagePerCall } from "./refund-work.ts";
import { cancelPointNames, drivers, type Scenario } from "./scenario.ts";

const result = `Refunded ${context.customer}.`;

export async function checkScenario(scenario: Scenario): Promise<void> {
  const { driver, staffDriver, stages } = scenario;
  const needsWorkerd = [driver, staffDriver ?? driver].some((name) => drivers[name].needsWorkerd);
  const deployment = new Deployment(scenario, needsWorkerd ? await startUpstash() : undefined);
  onTestFailed(async ({ task }) => {
    task.result!.errors![0]!.message += `\nscenario: ${JSON.stringify(scenario)}\n${await describeRuns(deployment)}`;
  });
  if (!drivers[driver].cannot.cluster) await deployment.startCluster();
  const submitter = drivers[driver].connect(deployment, owner);
  const approver = staffDriver ? drivers[staffDriver].connect(deployment, staff) : submitter;
  const cancelPoint = stages.flat(2).find((name) => cancelPointNames.includes(name));

  const shown = followWork(deployment, submitter, approver);
  if (cancelPoint) {
    // Without a cluster, only the client whose call is pending can cancel.
    const cancel = () => Promise.all([submitter.cancel(), drivers[driver].cannot.cluster && approver.cancel()]);
    await checkCancellation(deployment, cancelPoint, shown, { ...approver, cancel });
  } else {
    expect(await shown).toEqual({ text: result, interruptIds: [] });
    if (scenario.engine === "native") await checkUsage(deployment);
  }

  const status = cancelPoint ? "cancelled" : "succeeded";
  await checkRecords(deployment, status, staffDriver ? staff : owner);
  await checkChildren(deployment, status);
  checkExecutions(deployment, status);
  if (!drivers[driver].cannot.webhook) await checkFinalWebhook(deployment, status);
}

/** Submits the work, approves what it asks and retries its inserted failures. */
async function followWork(deployment: Deployment, submitter: Client, approver: Client): Promise<Shown> {
  let retries = countOf(deployment, "retry");
  // A client can find several of its pooled connections broken.
  let rejoins = 3 * countOf(deployment, "replica-change");
  let [client, call] = [submitter, submitter.submit];
  for (;;) {
    try {
      const shown = await call();
      if (shown.interruptIds.length === 0 || deployment.work.reached.has("cancel-at-approval")) return shown;
      [client, call] = [approver, () => approver.approve(shown.interruptIds)];
    } catch (thrown) {
      if (/quota|BudgetExceeded/.test(String(thrown)) && retries-- > 0) [client, call] = [approver, approver.retry!];
      else if (client.rejoin && deployment.work.reached.has("replica-change") && rejoins-- > 0) call = client.rejoin;
      // A child can replace the replica while an answer is on its way, which the user then sends again.
      else if (!String(thrown).includes("Unavailable") || rejoins-- <= 0) throw thrown;
    }
  }
}

async function checkCancellation(deployment: Deployment, point: InsertionName, shown: Promise<Shown>, client: Client) {
  if (point === "cancel-at-approval") {
    const { interruptIds } = await shown;
    expect(interruptIds).toHaveLength(1);
    await client.cancel();
    await expect(client.approve(interruptIds)).rejects.toThrow(/cancelled|pending/);
    return;
  }
  const isInChild = deployment.plan.stages.at(-1)!.flat().some(startsChild);
  const status = point === "cancel-running" && !isInChild ? "running" : "interrupted";
  const hasArrived = async () =>
    deployment.work.reached.has(point) && (await deployment.storedRuns()).at(-1)!.state.status === status;
  const arrival = until(hasArrived, { what: point });
  await Promise.race([arrival, shown.then(() => arrival)]);
  await client.cancel();
  expect(await shown.then(({ text }) => text, String)).toMatch(/^$|cancel/i);
}

async function checkUsage({ work, saver }: Deployment) {
  const { threadId } = actingFor(owner);
  const { usage } = (await work.compile({ checkpointer: saver, region }).getState({ threadId })).values;
  const calls = work.modelCalls;
  const { inputTokens, outputTokens } = usagePerCall;
  expect(usage.total ?? usage).toMatchObject({
    calls,
    inputTokens: calls * inputTokens,
    outputTokens: calls * outputTokens,
  });
}

async function checkRecords(deployment: Deployment, status: string, approver: string) {
  const haveEnded = async () => (await deployment.storedRuns()).every(({ state }) => isEnding(state.status));
  await until(haveEnded, { what: "every run to end" });
  const [run, ...others] = await deployment.storedRuns();
  const { spec, state } = run!;
  expect(others).toEqual([]);
  expect([spec.caller, spec.user, spec.residency?.regions[0]]).toEqual([tenant, owner, "eu"]);
  const latest = (await deployment.replica?.runs.get(spec.runId)) ?? {
    ...state,
    answer: await readAnswer(deployment.saver, run!),
  };
  expect([latest.status, latest.answer?.user]).toEqual([
    status,
    countOf(deployment, "approval") ? approver : undefined,
  ]);
}

/** Each child was admitted once, for the same owner, and a cancellation has reached those that were unfinished. */
async function checkChildren(deployment: Deployment, status: string) {
  const { stages } = deployment.plan;
  const expected = stages.flatMap((stage) =>
    stage
      .flat()
      .filter(startsChild)
      .map(() => (stage === stages.at(-1) ? status : "succeeded")),
  );
  const statuses = async () => (await deployment.childRuns()).map(({ state }) => state.status).sort();
  await until(async () => `${await statuses()}` === `${expected.sort()}`, { what: `children that are ${expected}` });
  for (const { spec } of await deployment.childRuns())
    expect([spec.caller, spec.user, spec.residency?.regions[0]]).toEqual([tenant, owner, "eu"]);
}

function startsChild(name: InsertionName): boolean {
  return name.startsWith("child-run");
}

function checkExecutions(deployment: Deployment, status: string) {
  const { work, plan } = deployment;
  const identity = { tenant, user: owner, authenticatedUser: owner };
  for (const seen of work.observations)
    expect(seen).toEqual({ ...context, ...identity, rule: "eu", region: expect.stringMatching(/^eu-/) });
  const finished = status === "cancelled" ? plan.stages.slice(0, -1).flat(2) : [...plan.stages.flat(2), "refund"];
  expect(work.finished.toSorted()).toEqual(finished.toSorted());
  const cleanups = [...Array(countOf(deployment, "retry")).fill("failed"), ...(status === "cancelled" ? [status] : [])];
  expect(work.cleanups).toEqual(plan.cleanup ? cleanups : []);
}

async function checkFinalWebhook(deployment: Deployment, status: string) {
  const { saver, webhookReceiver } = deployment;
  // A delivery that a closing replica began is retried after its lease, and dropped then if it is outdated.
  const last = () => JSON.parse(webhookReceiver.requests.at(-1)?.body ?? "{}");
  await until(() => last().type === `run.${status}`, { what: () => `the final webhook, after ${last().type}` });
  if (countOf(deployment, "replica-change") === 0) {
    const isDelivered = async () => (await saver.listDocuments({ prefix: "webhook/", limit: 1 })).length === 0;
    await until(isDelivered, { what: "the remaining webhooks" });
  }
  const { run, output } = last().data;
  expect(run).toMatchObject({ status, user: owner, runId: `${tenant}/${await deployment.submittedId()}` });
  expect(toShown(output).text).toBe(status === "succeeded" ? result : "");
}

function countOf({ plan }: Deployment, insertion: InsertionName): number {
  return plan.stages.flat(2).filter((name) => name === insertion).length;
}

async function describeRuns(deployment: Deployment): Promise<string> {
  const runs = [...(await deployment.storedRuns()), ...(await deployment.childRuns())];
  return runs
    .map(({ spec, state }) => `${spec.runId} ${state.status} ${state.outcome?.error?.message ?? ""}`)
    .join("\n");
}
