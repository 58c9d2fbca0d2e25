import { expect, test } from "vitest";
import { AgentmaticError } from "../../../../src/errors.ts";
import { rpcFetch } from "../../../../src/server/rpc/fetch-handler.ts";
import { RunService } from "../../../../src/server/rpc/gen/agentmatic/v1/service_pb.ts";

test("rejects an unauthenticated call without parsing its body", async () => {
  const handle = rpcFetch(
    (router) => router.service(RunService, {}),
    new AgentmaticError("Unauthenticated", "no token"),
  );
  const init = { method: "POST", body: "not JSON", headers: { "content-type": "application/json" } };
  expect((await handle(new Request(`http://localhost/${RunService.typeName}/Submit`, init)))?.status).toBe(401);
});
