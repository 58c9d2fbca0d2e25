/**
 * Patches one bug into the source as this process loads it:
 * `AGENTMATIC_TEST_RULE=P5 node --import ./plant-bug-hook.ts …`.
 * A patch that no longer applies is an error, so that it cannot be mistaken for an undetected bug.
 */
import { registerHooks } from "node:module";
import { plantedBugs } from "../raft/sim/planted-bugs.ts";
import { rules } from "./planted-bugs.ts";

const { AGENTMATIC_TEST_RULE: name } = process.env;
const rule = [...rules, ...plantedBugs].find((candidate) => candidate.name === name);
if (!rule) throw new Error(`AGENTMATIC_TEST_RULE: unknown rule "${name}"`);
const unapplied = new Set(rule.changes);

registerHooks({
  load(url, context, nextLoad) {
    const loaded = nextLoad(url, context);
    let source: string | undefined;
    for (const change of unapplied) {
      if (!url.endsWith(`/${change.file}`)) continue;
      source ??= String(loaded.source);
      if (source.split(change.from).length !== 2) {
        throw new Error(`${rule.name}: expected exactly one occurrence of "${change.from}" in ${change.file}`);
      }
      source = source.replace(change.from, () => change.to);
      unapplied.delete(change);
    }
    return source === undefined ? loaded : { ...loaded, source };
  },
});

process.on("exit", () => {
  if (unapplied.size > 0) {
    console.error(`${rule.name}: ${[...unapplied].map(({ file }) => file).join(", ")} was never loaded`);
    process.exitCode = 2;
  }
});
