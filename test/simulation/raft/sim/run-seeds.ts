/**
 * Prints the first seed that violates an invariant, or nothing if all pass.
 * Usage: `node test/simulation/raft/sim/run-seeds.ts FIRST LAST`
 */
import { runSimulation } from "./run-simulation.ts";

const [first = 1, last = first] = process.argv.slice(2).map(Number);
for (let seed = first; seed <= last; seed++) {
  const { problem, isCrash } = runSimulation(seed);
  if (problem === undefined) continue;
  console.log(JSON.stringify({ seed, problem, isCrash }));
  break;
}
