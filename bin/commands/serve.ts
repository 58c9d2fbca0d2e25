/** `agentmatic serve`: the production server for the runs API, the LangGraph API and the console. */
import type { Command } from "commander";
import { addServeFlags, type ServeFlags } from "../server/serve-flags.ts";
import { runServer } from "../server/server-lifecycle.ts";
import type { WorkerCommand } from "../server/worker-process.ts";

const examples = `
The module is the first of: the argument, AGENTMATIC_GRAPHS,
agentmatic.config.{ts,js,mjs}, or langgraph.json in the current directory.

Environment variables, also read from ./.env:
  AGENTMATIC_STORE, DATABASE_URL   defaults for --store
  AGENTMATIC_TOKENS                default for --tokens
  AGENTMATIC_OIDC_ISSUER, …        defaults for the --oidc flags
  AGENTMATIC_REGION                default for --region
  AGENTMATIC_RESIDENCY             default for --residency
  AGENTMATIC_MEMORY_SCOPE          "tenant" shares memories between users; "user" also keeps assistants private
  AGENTMATIC_TOKEN                 bearer token sent to a cluster's workers
  AGENTMATIC_TOKEN_FILE            a file with that token instead; reloaded on change
  AGENTMATIC_TLS_CERT, _KEY, _CA   TLS files for connections to those workers
  AGENTMATIC_WEBHOOK_SECRET        signs webhooks
  AGENTMATIC_WEBHOOK_HOSTS         comma-separated hosts allowed for webhooks

Examples:
  agentmatic serve langgraph.json
  agentmatic serve ./graphs.ts --listen 0.0.0.0:9095 --tokens ./tokens
  agentmatic serve --store postgres://db.internal/agents --dns agentmatic-worker:9090`;

export function defineServe(serve: Command, worker: WorkerCommand): void {
  addServeFlags(serve)
    .addHelpText("after", examples)
    .action((module: string | undefined, flags: ServeFlags) => runServer(module, flags, worker));
}
