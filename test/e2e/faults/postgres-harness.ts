import postgres from "postgres";
import { PostgresSaver } from "../../../adapters/postgres/mod.ts";
import { RestartableServer } from "../../integration/conformance/postgres/fixture.ts";
import { until } from "../../support/wait.ts";
import type { FaultHarness } from "./harness.ts";

export const harness: FaultHarness = {
  name: "postgres",
  async start() {
    const server = await RestartableServer.start();
    const { port } = new URL(server.url);
    return {
      port: Number(port),
      async open(targetPort, store, timeoutMs) {
        const url = new URL(server.url);
        url.port = String(targetPort);
        const schema = store.toLowerCase().replaceAll(/\W/g, "_");
        return new PostgresSaver({ url: url.href, schema, connections: 1, statementTimeoutMs: timeoutMs });
      },
      crash: () => server.stop("SIGQUIT"),
      async restart() {
        server.restart();
        const acceptsQueries = async () => {
          const sql = postgres(server.url, { max: 1, connect_timeout: 2 });
          return sql`SELECT 1`
            .then(
              () => true,
              () => false,
            )
            .finally(() => sql.end());
        };
        await until(acceptsQueries, { what: "the server to accept queries", timeoutMs: 20_000, everyMs: 50 });
      },
      [Symbol.asyncDispose]: () => server[Symbol.asyncDispose](),
    };
  },
};
