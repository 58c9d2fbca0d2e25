/**
 * Prints the first seed that violates an invariant, or nothing if all pass.
 * Usage: `node test/simulation/cluster/run-seeds.ts FIRST LAST`
 */
import { torture } from "./torture.ts";

const [first = 1, last = first] = process.argv.slice(2).map(Number);
for (let seed = first; seed <= last; seed++) {
  const { problems } = await torture(seed);
  if (problems.length === 0) continue;
  console.log(JSON.stringify({ seed, problem: problems[0] }));
  break;
}
process.exit();
