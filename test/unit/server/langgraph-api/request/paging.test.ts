import { expect, it } from "vitest";
import { countMatches, sortedPageResponse } from "../../../../../src/server/langgraph-api/request/paging.ts";
import { RequestFields } from "../../../../../src/server/langgraph-api/request/request-fields.ts";

it("counts and sorts more records than it can hold", async () => {
  const text = "x".repeat(3_000);
  async function* search() {
    for (let id = 0; id < 12_000; id++) yield { id, text };
  }
  expect(await countMatches(search())).toBe(12_000);
  const fields = new RequestFields({ sort_by: "id", sort_order: "asc", offset: 11_500, limit: 2 });
  const response = await sortedPageResponse(search, "id", fields);
  expect(await response.json()).toEqual([11_500, 11_501].map((id) => ({ id, text })));
  expect(response.headers.get("x-pagination-next")).toBe("11502");
});
