// Starts five peers without a central coordinator, kills two during the runs, and checks that every run completes.
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createApp } from "agentmatic/app";
import { ClusterConfig } from "agentmatic/cluster";
import { freeAddresses } from "../../test/support/free-port.ts";
import { kill, type Peer, startPeers } from "./fleet.ts";
import { maxSteps, type StepRecord, walk } from "./graphs.ts";

const runs = 20;
const folder = mkdtempSync(join(tmpdir(), "agentmatic-peers-"));
const store = `sqlite://${folder}/runs.db`;
const addresses = await freeAddresses(5);
let peers: Peer[] = [];
const cluster = new ClusterConfig({ topology: "p2p", peers: addresses, consensus: "raft" });
const app = createApp({ graphs: { walk }, store, cluster });
try {
  peers = await startPeers(addresses, folder, store);
  console.log(`Started five peers: ${peers.map(({ address, child }) => `${address} (pid ${child.pid})`).join(", ")}`);

  await app.start();
  const pending = Array.from({ length: runs }, (_, n) => app.graphs.walk.invoke({}, { threadId: `walk-${n}` }));
  await until(() => readJournal().length > runs, "the runs to start");

  // A peer executes the runs that it accepts until it is overloaded, so most of the others may be idle.
  const journal = readJournal();
  const countSteps = ({ child }: Peer): number => journal.filter(({ pid }) => pid === child.pid).length;
  const victims = peers.toSorted((a, b) => countSteps(b) - countSteps(a)).slice(0, 2);
  await Promise.all(victims.map(kill));
  const dead = new Set(victims.map(({ child }) => child.pid!));
  console.log(`Killed ${victims.map(({ address }) => address).join(" and ")} with ${runs} runs in progress`);

  const ended = await Promise.all(pending);
  const late = await app.graphs.walk.invoke({}, { threadId: "afterwards" });
  const movedOn = ended.filter(({ trail }) => dead.has(trail[0]!) && !dead.has(trail.at(-1)!)).length;
  const result = {
    runs: ended.length,
    complete: ended.filter(({ trail }) => trail.length === maxSteps).length,
    movedOn,
    stepsDoneTwice: countRepeatedSteps(),
    finishedStepsRepeated: ended.flatMap(({ trail }, n) => findRepeatsAfterCommit(`walk-${n}`, trail)).length,
    takenAfterwards: late.trail.length === maxSteps,
  };
  console.log(
    `${result.complete} of ${runs} runs completed. ${movedOn} started on a killed peer and finished on another.`,
  );
  console.log(`RESULT ${JSON.stringify(result)}`);
  process.exitCode = result.complete === runs && result.finishedStepsRepeated === 0 && result.takenAfterwards ? 0 : 1;
} finally {
  await app.close();
  await Promise.all(peers.map(kill));
  rmSync(folder, { recursive: true, force: true });
}

function readJournal(): readonly StepRecord[] {
  const text = readFileSync(join(folder, "journal.jsonl"), { encoding: "utf8", flag: "a+" });
  return text
    .split("\n")
    .filter(Boolean)
    .map((line) => JSON.parse(line) as StepRecord);
}

/** Counts the steps that were repeated because a peer died before committing them: at most one per run on that peer. */
function countRepeatedSteps(): number {
  const steps = readJournal().map(({ run, step }) => `${run} ${step}`);
  return steps.length - new Set(steps).size;
}

/** Finds executions of a step that came after that step or a later one was committed. `trail` names the committers. */
function findRepeatsAfterCommit(threadId: string, trail: readonly number[]): readonly StepRecord[] {
  const repeats: StepRecord[] = [];
  let committed = 0;
  for (const record of readJournal().filter(({ run }) => run === threadId)) {
    if (record.step <= committed) repeats.push(record);
    // A step starts only after the previous one is committed.
    else committed = record.pid === trail[record.step - 1] ? record.step : record.step - 1;
  }
  return repeats;
}

async function until(condition: () => boolean, what: string): Promise<void> {
  for (const endMs = performance.now() + 90_000; performance.now() < endMs; ) {
    if (condition()) return;
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
  throw new Error(`Timed out waiting for ${what}`);
}
