import manifest from "../../deno.json" with { type: "json" };
import { type HttpOperation, httpOperations, queryOf, queryParameters, splitRoute } from "./http-operations.ts";
import { JsonSchemas, type Schema } from "./json-schemas.ts";
import type { SourceTypes } from "./source-types.ts";

const typeModules = [
  "src/errors.ts",
  "src/run/api/runs-api.ts",
  "src/run/api/child-runs-api.ts",
  "src/run/api/run-stats-api.ts",
  "src/run/api/repair-api.ts",
  "src/run/api/retry-api.ts",
  "src/run/api/run-log-api.ts",
  "src/run/api/thread-search-and-store-api.ts",
  "src/run/request/signal-request.ts",
];

const eventStream = {
  description: "Server-sent events, named by their kind. The last one is `end`, with the result, or `failure`.",
  content: { "text/event-stream": { schema: { type: "string" } } },
};

export function openApiDocument(types: SourceTypes): object {
  const schemas = new JsonSchemas(types, typeModules);
  const paths: Record<string, object> = {};
  for (const [operationId, operation] of Object.entries(httpOperations)) {
    const [method, path] = splitRoute(operation.route);
    paths[path] = { ...paths[path], [method.toLowerCase()]: { operationId, ...describeOperation(operation, schemas) } };
  }
  const error = { description: "An error.", content: jsonContent(wrap("error", schemas.named("ErrorValue"))) };
  return {
    openapi: "3.1.0",
    info: {
      title: "agentmatic runs API",
      version: manifest.version,
      license: { name: manifest.license, identifier: manifest.license },
    },
    servers: [{ url: "http://127.0.0.1:9095", description: "agentmatic dev" }],
    security: [{ bearer: [] }, {}],
    paths,
    components: {
      securitySchemes: { bearer: { type: "http", scheme: "bearer" } },
      responses: { Error: error },
      schemas: schemas.components,
    },
  };
}

function describeOperation(operation: HttpOperation, schemas: JsonSchemas): object {
  const { route, summary, description, body, omit, status = 200, response, streams } = operation;
  const result =
    typeof response === "object"
      ? wrap(response[0], schemas.named(`${response[1]}[]`))
      : response && schemas.named(response);
  return {
    tags: [route.split("/")[1]],
    summary,
    description,
    parameters: [
      ...(route.includes("{id}") ? [{ name: "id", in: "path", required: true, schema: { type: "string" } }] : []),
      ...queryOf(route).map((name) => ({ name, in: "query", ...queryParameters[name] })),
    ],
    requestBody: body && { required: true, content: jsonContent(schemas.named(body, omit)) },
    responses: {
      [status]: { description: "Success.", content: result && jsonContent(result) },
      ...(streams && { 200: eventStream }),
      default: { $ref: "#/components/responses/Error" },
    },
  };
}

function wrap(field: string, schema: Schema): Schema {
  return { type: "object", required: [field], properties: { [field]: schema } };
}

function jsonContent(schema: Schema): object {
  return { "application/json": { schema } };
}
