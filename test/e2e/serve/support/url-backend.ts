/** One instance of a serverless chat backend. Its argument is the server's URL. */
import { serve } from "@hono/node-server";
import { connect } from "../../../../src/sdk/agent/remote/mod.ts";
import { chatHandler } from "../../../../src/sdk/ai-sdk/mod.ts";

const agent = await connect("shop", { url: process.argv[2]! });
const fetch = chatHandler(agent, { authorize: () => ({ user: "ilse" }), maxWaitMs: 0 });
serve({ fetch, hostname: "127.0.0.1", port: 0 }, ({ port }) => console.log(`http://127.0.0.1:${port}`));
