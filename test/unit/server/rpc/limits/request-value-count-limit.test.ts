import { expect, test } from "vitest";
import { maxInputValues } from "../../../../../src/run/request/input-limits.ts";
import { rpcFetch } from "../../../../../src/server/rpc/fetch-handler.ts";
import { RunService } from "../../../../../src/server/rpc/gen/agentmatic/v1/service_pb.ts";

const accept = () => ({});
const handle = rpcFetch((router) => router.service(RunService, { get: accept, getItem: accept, submit: accept }));

/** Sends a binary message that repeats one field, and returns the HTTP status. */
async function send(method: string, field: readonly number[], count: number): Promise<number | undefined> {
  const body = Buffer.alloc(field.length * count, Buffer.from(field));
  const init = { method: "POST", body, headers: { "content-type": "application/proto" } };
  return (await handle(new Request(`http://localhost/${RunService.typeName}/${method}`, init)))?.status;
}

test.each([
  { name: "unknown fields", method: "Get", field: [15 << 3, 0] },
  { name: "strings in a list", method: "GetItem", field: [(2 << 3) | 2, 0] },
])("counts $name", async ({ method, field }) => {
  expect(await send(method, field, 10)).toBe(200);
  expect(await send(method, field, maxInputValues + 1)).toBe(429);
});

test("rejects a large message that cannot be counted, because a field has the wrong wire type", async () => {
  expect(await send("Submit", [1 << 3, 0], maxInputValues)).toBe(400);
});
