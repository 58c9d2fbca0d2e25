import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { planImage } from "../../../bin/image/plan-image.ts";
import { renderDockerfile } from "../../../bin/image/render-dockerfile.ts";
import { invalidField } from "../../support/error-matchers.ts";
import { createProject } from "../../support/project.ts";

const template = readFileSync(new URL("../../../templates/common/_env.example", import.meta.url), "utf8");

test.each<[string, Record<string, string>, string[]]>([
  ["a new project", { ".env": `${template}\nAGENTMATIC_TOKEN=secret` }, []],
  ["a fresh checkout", { ".env.example": template }, []],
  [
    "a changed .env",
    { ".env.example": template, ".env": "AGENTMATIC_RESIDENCY=eu, ch" },
    ["AGENTMATIC_RESIDENCY=eu,ch"],
  ],
  ["shared memory", { ".env": "AGENTMATIC_MEMORY_SCOPE=tenant" }, ["AGENTMATIC_MEMORY_SCOPE=tenant"]],
  ["a project without settings", {}, []],
])("the image of %s keeps its privacy settings and no other variable", (_, files, expected) => {
  const folder = createProject({ "package.json": "{}", "graph.js": "", ...files });
  const recipe = renderDockerfile(planImage({ folder, module: "graph.js" }), { isContextFiltered: true });
  expect(recipe.match(/(?<=^ENV )AGENTMATIC_.*/gm) ?? []).toEqual(expected);
});

test("a key in the env of langgraph.json stops the build, and a placeholder does not", () => {
  const planWith = (key: string, name = "MODEL_API_KEY") => {
    const config = JSON.stringify({ graphs: { agent: "./graph.js:graph" }, env: { [name]: key } });
    const folder = createProject({ "package.json": "{}", "graph.js": "", "langgraph.json": config });
    return planImage({ folder, module: "langgraph.json" });
  };
  expect(() => planWith("test-0123456789abcdef")).toThrow(invalidField("env.MODEL_API_KEY"));
  expect(() => planWith("postgres://app:pw@db.invalid/app", "DB")).toThrow(invalidField("env.DB"));
  for (const host of ["localhost", "[::1]"])
    expect(planWith(`postgres://app:pw@${host}/app`, "DB").warnings.join()).toContain("DB");
  expect(planWith("not-needed").warnings.join()).toContain("MODEL_API_KEY");
});
