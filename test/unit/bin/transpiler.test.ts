import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { createReimporter } from "../../../bin/loader/transpiler.ts";
import { createProject } from "../../support/project.ts";

test("a reimport sees the changes of JavaScript files, and evaluates each of them once", async () => {
  const sourcesOf = (value: string) => ({
    "package.json": '{ "type": "module" }',
    "graph.js": `import { typed } from "./typed.ts";
      import common from "./common.cjs";
      export { shared } from "./shared.mjs";
      export const own = await Promise.resolve("${value}");
      export const read = async () => [typed(), common.value, (await import("./late.js")).late];`,
    "typed.ts": `import { own } from "./graph.js"; export const typed = (): string => own;`,
    "auth.ts": `export { shared } from "./shared.mjs";`,
    "shared.mjs": `export const shared = { value: "${value}" };`,
    "late.js": `export const late = "${value}";`,
    "common.cjs": `module.exports = require("./inner.cjs");`,
    "inner.cjs": `exports.value = "${value}";`,
  });
  const folder = createProject();
  for (const value of ["before", "after"]) {
    for (const [name, text] of Object.entries(sourcesOf(value))) writeFileSync(join(folder, name), text);
    const load = createReimporter(join(folder, "graph.js"));
    const { shared, read } = await load(join(folder, "graph.js"));
    expect([shared, await (read as () => unknown)()]).toEqual([{ value }, [value, value, value]]);
    expect((await load(join(folder, "auth.ts"))).shared).toBe(shared);
    expect((await load(join(folder, "graph.js"))).read).toBe(read);
  }
});
