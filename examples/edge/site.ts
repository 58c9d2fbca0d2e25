/** Serves the page from a different origin than the worker, as most web applications do. */
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { bundleHandler } from "../../test/support/runtimes/workerd.ts";

export interface Site extends AsyncDisposable {
  readonly url: string;
}

export async function serveSite(worker: string, token: string): Promise<Site> {
  const files = new Map<string, readonly [type: string, text: string]>([
    ["/", ["text/html", readFileSync(join(import.meta.dirname, "page.html"), "utf8")]],
    ["/page.js", ["text/javascript", await bundleHandler(join(import.meta.dirname, "page.ts"), { minify: true })]],
  ]);
  const server = createServer(({ url = "/" }, response) => {
    const [type, text] = files.get(url.replace(/\?.*$/, "")) ?? [];
    response.writeHead(type ? 200 : 404, type ? { "content-type": `${type}; charset=utf-8` } : {}).end(text);
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const address = server.address();
  const port = typeof address === "object" && address ? address.port : 0;
  return {
    url: `http://127.0.0.1:${port}/?worker=${encodeURIComponent(worker)}#${token}`,
    async [Symbol.asyncDispose]() {
      server.closeAllConnections();
      await new Promise((resolve) => server.close(resolve));
    },
  };
}
