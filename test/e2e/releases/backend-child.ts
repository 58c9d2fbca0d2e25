// A web backend on the port in its argument. `POST /METHOD` calls that method of `app.runs` with the arguments in the body.
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { app, bootApp } from "./shop-app.ts";

const server = createServer(async (request, response) => {
  const method = request.url!.slice(1) as "get";
  try {
    response.end(JSON.stringify({ value: await app.runs[method](...((await json(request)) as [string])) }));
  } catch (error) {
    const { code, message } = error as { code?: string; message: string };
    response.end(JSON.stringify({ error: { code, message } }));
  }
});
await bootApp(app, { drainMs: 2_000, closeServer: () => server.close() });
server.listen(Number(process.argv[2]), "127.0.0.1", () => console.log("listening on", process.argv[2]));
