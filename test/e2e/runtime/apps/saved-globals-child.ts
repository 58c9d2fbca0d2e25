/** Runs the workflow of saved-globals.test.ts in an app. */
import { createApp } from "../../../../adapters/app/mod.ts";
import { saved } from "./saved-globals-graphs.ts";

const app = createApp({ graphs: { saved }, store: "memory:", logger: { log() {} } });
await app.start();
console.log(JSON.stringify(await app.graphs.saved.invoke({}, { threadId: "t" })));
await app.close();
