/** Describes and generates scenarios, and says why one cannot be played. */
import { workerRegions } from "./deployment.ts";
import { app, appOnWorkers } from "./drivers/app.ts";
import type { Driver, Feature } from "./drivers/driver.ts";
import { clusterCall, inProcess } from "./drivers/invoke.ts";
import { langGraphV1, langGraphV2 } from "./drivers/langgraph.ts";
import { cli, grpc, http, workerd } from "./drivers/runs-api.ts";
import { urlChat, urlClient } from "./drivers/url-client.ts";
import { useChat } from "./drivers/use-chat.ts";
import { allInsertions, cancelPoints, type InsertionName, insertions } from "./insertions.ts";
import type { Engine, Step, WorkPlan } from "./refund-work.ts";

export const drivers = {
  inProcess,
  clusterCall,
  http,
  grpc,
  useChat,
  langGraphV1,
  langGraphV2,
  cli,
  urlClient,
  urlChat,
  workerd,
  app,
  appOnWorkers,
} satisfies Record<string, Driver>;
export type DriverName = keyof typeof drivers;
/** A scenario on workerd takes several seconds, so workerd.test.ts has its own, smaller sample. */
export const driverNames = (Object.keys(drivers) as DriverName[]).filter((name) => !drivers[name].needsWorkerd);
export const insertionNames = Object.keys(insertions) as InsertionName[];
export const cancelPointNames = Object.keys(cancelPoints) as InsertionName[];

export interface Scenario extends WorkPlan {
  /** How the owner submits and cancels the work. */
  readonly driver: DriverName;
  /** How a member of staff approves and retries it. By default the owner does. */
  readonly staffDriver?: DriverName | undefined;
}

const maxStages = 4;
const maxDepth = 3;

export function findObstacle({ engine, stages, driver, staffDriver }: Scenario): string | undefined {
  const names = stages.flat(2);
  const features: Feature[] = [...names];
  if (engine === "hosted") features.push("hosted");
  if (staffDriver && staffDriver !== driver) features.push("cluster");
  const reasons = [
    ...features.map((feature) => drivers[staffDriver ?? driver].cannot[feature]),
    ...features.map((feature) => feature !== "retry" && drivers[driver].cannot[feature]),
    ...names.map((name) => allInsertions[name][engine]),
    names.filter((name) => name === "worker-kill").length >= workerRegions.length && "no EU worker would be left",
  ];
  return reasons.find((reason) => typeof reason === "string");
}

/** Returns a scenario without obstacles, for a driver that supports the engine. */
export function generateScenario(random: () => number, driver: DriverName, engine: Engine): Scenario {
  const pick = <Item>(items: readonly Item[]) => items[Math.floor(random() * items.length)]!;
  const nesting = insertionNames.filter((name) => allInsertions[name].nests);
  const nest = (step: Step): Step => (step.length < maxDepth && random() < 0.3 ? nest([pick(nesting), ...step]) : step);
  // A task that fails or dies takes its unfinished siblings with it, and they would rightly run twice.
  const parallel = insertionNames.filter((name) => name !== "retry" && name !== "worker-kill");
  const stage = () => (random() < 0.25 ? [parallel, parallel] : [insertionNames]).map((names) => nest([pick(names)]));
  for (;;) {
    const stages = Array.from({ length: 2 + Math.floor(random() * (maxStages - 1)) }, stage);
    if (random() < 0.3) stages.push([nest([pick(cancelPointNames)])]);
    const staffDriver = random() < 0.6 ? pick(driverNames) : undefined;
    // After a cleanup, a retry needs `afterCleanup`, which only this driver passes.
    const mayCleanUp = driver === "app" || !stages.flat(2).includes("retry");
    const scenario = {
      driver,
      staffDriver,
      engine,
      stages,
      cleanup: engine === "native" && random() < 0.5 && mayCleanUp,
    };
    if (!findObstacle(scenario)) return scenario;
  }
}
