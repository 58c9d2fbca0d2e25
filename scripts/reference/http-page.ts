import { requiredActions } from "../../src/run/auth/permissions.ts";
import { httpOperations, queryOf, queryParameters, splitRoute } from "./http-operations.ts";
import { code, page, table } from "./markdown.ts";

export function httpPage(): string {
  const routes = Object.values(httpOperations).map(({ route, summary, description = "", status = 200 }) => [
    code(route),
    requiredActions(...splitRoute(route))
      .map(code)
      .join(", "),
    String(status),
    queryOf(route).map(code).join(", "),
    `${summary}. ${description}`.trim(),
  ]);
  const parameters = Object.entries(queryParameters).map(([name, { description }]) => [code(name), description]);
  return page(
    "HTTP API",
    `These are the JSON routes of [the runs service](../backend/runs.md). [openapi.json](openapi.json)
(OpenAPI 3.1) has the request and response schemas. [service.proto](../../proto/agentmatic/v1/service.proto) defines the gRPC API.`,
    `Send bodies as \`application/json\`, and [credentials](../operations/security.md) as \`Authorization: Bearer TOKEN\`.
Unknown body fields are rejected. An [error](errors.md) has the body \`{"error": {"code", "message", "details"}}\`.`,
    table(["Route", "Permission", "Status", "Query", "Description"], routes),
    "## Query parameters",
    `A parameter can also have the name of its body field, in any case style: \`threadId\` and \`thread_id\` mean \`thread\`. A
misspelled parameter is rejected, and so is a filter or body field that the route does not take. Others are ignored.`,
    table(["Name", "Description"], parameters),
    "## Health checks",
    `A worker's \`--metrics\` address serves \`/healthz\` (liveness), \`/readyz\` (readiness) and [\`/metrics\`](metrics.md).
A failed check returns 503 with its \`reasons\`.`,
  );
}
