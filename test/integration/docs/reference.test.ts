import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, it } from "vitest";
import { variableNames } from "../../../adapters/host/config/setting-names.ts";
import { generateReference } from "../../../scripts/reference/generate-reference.ts";
import { llmsIndex } from "../../../scripts/reference/llms-index.ts";
import type { RunsApi } from "../../../src/run/api/runs-api.ts";
import { createRunsApp } from "../../../src/server/http/create-runs-app.ts";
import { root } from "../../support/imports.ts";

interface OpenApi {
  paths: Record<string, Record<string, { requestBody?: { content: Record<string, { schema: { $ref: string } }> } }>>;
  components: { schemas: Record<string, { properties: object }> };
}

const read = (...path: string[]) => readFileSync(join(root, ...path), "utf8");
const filesIn = (folder: string, extension: string) =>
  readdirSync(join(root, folder), { recursive: true, encoding: "utf8" }).filter((file) => file.endsWith(extension));

it("the generated reference is up to date", { timeout: 120_000 }, () => {
  for (const [name, text] of Object.entries(generateReference())) {
    expect.soft(read("docs/reference", name), `${name} is out of date. Run \`npm run docs\`.`).toBe(text);
  }
});

it("llms.txt is up to date", () => {
  expect(read("llms.txt"), "Run `npm run docs`.").toBe(llmsIndex());
});

it("environment.md lists exactly the AGENTMATIC_ variables in the source", () => {
  const variablesIn = (text: string) => [...new Set(text.match(/\bAGENTMATIC_\w*[A-Z]\b/g))].sort();
  const sources = ["src", "adapters", "bin"].flatMap((folder) =>
    filesIn(folder, ".ts").map((file) => read(folder, file)),
  );
  expect(variablesIn(read("docs/reference/environment.md"))).toEqual(variablesIn(sources.join("\n")));
  expect(variableNames.toSorted(), "adapters/host/config/setting-names.ts").toEqual(variablesIn(sources.join("\n")));
});

it("the manual's index or the contributor's guide lists every page", () => {
  const index = [read("docs/README.md"), read("CONTRIBUTING.md").replaceAll("](docs/", "](")].join("\n");
  expect(filesIn("docs", ".md").filter((file) => file !== "README.md" && !index.includes(`](${file})`))).toEqual([]);
});

describe("openapi.json", () => {
  const { paths, components } = JSON.parse(read("docs/reference/openapi.json")) as OpenApi;
  // The router rejects these tests' requests before it calls the service.
  const app = createRunsApp({} as RunsApi);
  const operations = Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, { requestBody }]) => ({
      method: method.toUpperCase(),
      path: path.replace("{id}", ":id"),
      bodyType: requestBody?.content["application/json"]?.schema.$ref.split("/").at(-1),
    })),
  );

  it("has the same routes as the router", () => {
    const names = (routes: { method: string; path: string }[]) =>
      routes.map(({ method, path }) => `${method} ${path}`).sort();
    expect(names(operations), "Update scripts/reference/http-operations.ts.").toEqual(
      names(app.routes.filter(({ method }) => method !== "ALL")),
    );
  });

  it.each(operations.filter(({ bodyType }) => bodyType))(
    "has only body fields that $method $path accepts",
    async ({ method, path, bodyType }) => {
      // The router names the first field that it does not know.
      const fields = [...Object.keys(components.schemas[bodyType!]!.properties), "undocumented"];
      const body = JSON.stringify(Object.fromEntries(fields.map((field) => [field, null])));
      const response = await app.request(path, { method, body, headers: { "content-type": "application/json" } });
      expect(await response.json()).toMatchObject({ error: { details: { field: "undocumented" } } });
    },
  );
});
