/** Store-side thread listings across tenants and residency zones. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { SqliteSaver } from "../../../../adapters/sqlite/mod.ts";
import type { SearchThreadsRequest } from "../../../../src/run/api/thread-search-and-store-api.ts";
import type { ApiCall } from "../../../../src/server/langgraph-api/request/api-call-context.ts";
import { newestFirst, ThreadQuery } from "../../../../src/server/langgraph-api/threads/thread-query.ts";
import { RegionalSaver } from "../../../../src/storage/saver-wrappers/regional-saver.ts";
import { openDataApi, portsAt } from "../../../support/data-api.ts";

test("merges zones, and neither counts nor skips what a tenant or region may not see", async () => {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-listing-"));
  const open = (zone: string, region: string) => new SqliteSaver({ path: join(folder, zone), zone, region });
  const saver = new RegionalSaver({ eu: open("eu", "eu-west-1"), us: open("us", "us-east-1") });
  onTestFinished(() => saver.close().then(() => rmSync(folder, { recursive: true })));
  await saver.setup();
  let nowMs = 0;
  const data = openDataApi(saver, { region: "eu-west-1", ports: portsAt(() => ++nowMs) });
  for (const threadId of ["us::a/1", "eu::a/2", "us::a/3", "eu::b/4"]) await data.createThread({ threadId });
  await data.createThread({ threadId: "eu::a/5", context: { residency: { regions: ["eu-west-1"] } } });

  const list = async (scope: SearchThreadsRequest) => {
    const searchThreads = (request: SearchThreadsRequest) => data.searchThreads({ ...request, ...scope });
    const call = { data: { searchThreads }, auth: {}, zone: "eu" } as ApiCall;
    const page = { offset: 1, limit: 2 };
    const query = new ThreadQuery(call, { metadata: {}, ...page }, {});
    return [
      await query.count(),
      ...(await query.page({ order: newestFirst, ...page })).map(({ threadId }) => threadId),
    ];
  };
  expect(await list({})).toEqual([5, "eu::b/4", "us::a/3"]);
  expect(await list({ tenant: "a" })).toEqual([4, "us::a/3", "eu::a/2"]);
  expect(await list({ tenant: "a", readerRegion: "us-east-1" })).toEqual([3, "eu::a/2", "us::a/1"]);
});
