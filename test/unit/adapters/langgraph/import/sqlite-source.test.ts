import { expect, test } from "vitest";
import { SqliteSource } from "../../../../../adapters/langgraph/import/sqlite-source.ts";

test("a file that is not a database cannot be opened", async () => {
  await expect(SqliteSource.open(import.meta.filename)).rejects.toMatchObject({ code: "Unavailable" });
});
