import { join } from "node:path";
import { afterEach, expect, test, vi } from "vitest";
import { openStore } from "../../../../../adapters/open-store/open-store-from-url.ts";
import { PostgresSaver } from "../../../../../adapters/postgres/mod.ts";
import { SqliteSaver } from "../../../../../adapters/sqlite/mod.ts";
import type { Saver } from "../../../../../src/storage/checkpoint/saver.ts";
import { invalidField } from "../../../../support/error-matchers.ts";
import { createProject } from "../../../../support/project.ts";

const variable = "AGENTMATIC_STORE_REGION";

afterEach(() => void vi.unstubAllEnvs());

async function regionOf(store: Saver): Promise<string> {
  await store.setup();
  return (await store.identity().finally(() => store.close())).region;
}

test.each(["eu-west-1", ' "eu-west-1"\r'])(
  "%j gives a region to a store from a URL or from fromEnv()",
  async (value) => {
    const folder = createProject();
    vi.stubEnv(variable, value);
    vi.stubEnv("AGENTMATIC_SQLITE_PATH", join(folder, "b.db"));
    for (const url of ["memory:", "memory:?region=eu-west-1", `sqlite://${folder}/a.db`])
      expect(await regionOf(await openStore(url))).toBe("eu-west-1");
    expect(await regionOf(SqliteSaver.fromEnv())).toBe("eu-west-1");
  },
);

test.each([
  "memory:?region=us-east-1",
  "sqlite:./a.db?zone=us&region=us-east-1",
  "postgres://a:1,b:2/agents?sslmode=require&agentmatic_region=us-east-1",
  '"redis://host?agentmatic_region=us-east-1"',
  "s3://bucket?bucket_region=eu-west-1&agentmatic_region=us-east-1",
])("%s disagrees with the variable", async (url) => {
  vi.stubEnv(variable, "eu-west-1");
  await expect(openStore(url)).rejects.toEqual(invalidField(variable));
});

test("an option that disagrees, and a value that is no region, are errors", async () => {
  vi.stubEnv(variable, "eu-west-1");
  vi.stubEnv("DATABASE_URL", "postgres://host/agents");
  expect(() => PostgresSaver.fromEnv({ region: "us-east-1" })).toThrow(invalidField(variable));
  vi.stubEnv(variable, "eu west");
  await expect(openStore("memory:")).rejects.toEqual(invalidField(variable));
});
