import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { expect, it } from "vitest";
import { checkLangGraphVersion } from "../../../../adapters/host/config/langgraph-version.ts";
import { createProject } from "../../../support/project.ts";

it.each([
  ["package-lock.json", "npm install"],
  ["pnpm-lock.yaml", "pnpm add"],
  ["yarn.lock", "yarn add"],
])("tells a workspace with %s how to upgrade from 0.x", (lockFile, add) => {
  const folder = createProject({
    [lockFile]: "",
    "app/package.json": JSON.stringify({ dependencies: { "@langchain/openai": "^0.3.0", zod: "^3.0.0" } }),
    "app/node_modules/@langchain/langgraph/package.json": JSON.stringify({ version: "0.4.9" }),
  });
  const check = () => checkLangGraphVersion(pathToFileURL(join(folder, "app/langgraph.json")).href);
  expect(check).toThrow(`${add} @langchain/langgraph@1 @langchain/core@1 @langchain/openai@latest`);
});
