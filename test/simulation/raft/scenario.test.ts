import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, it } from "vitest";
import { parseScript } from "./scenario/parse-script.ts";
import { ScenarioRunner, verbNames } from "./scenario/scenario-runner.ts";

const folder = join(import.meta.dirname, "scenario");

describe("Raft scenarios", () => {
  const names = globSync("**/*.txt", { cwd: folder }).sort();

  // After an intentional change, run `vitest -u` to update the expected output.
  it.each(names)("%s produces its expected output", async (name) => {
    const runner = new ScenarioRunner();
    const steps = parseScript(readFileSync(join(folder, name), "utf8"), verbNames);
    const played = steps.map(({ text, commands }) => `${text}\n----\n${runner.play(commands)}\n`);
    await expect(played.join("\n")).toMatchFileSnapshot(join(folder, name));
  });
});
