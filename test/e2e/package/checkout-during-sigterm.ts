/** Checks that a deploy does not cut off a request of the framework that hosts an app. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import type { Child } from "../../support/process.ts";
import { until } from "../../support/wait.ts";

const timeoutMs = 60_000;

/** The source of a route that waits for the test, starts a run of `app.graphs.support`, and then executes `lastStatement`. */
export function checkoutRoute(lastStatement = ""): string {
  return `
    import { existsSync } from "node:fs";
    import { setTimeout } from "node:timers/promises";
    export async function PUT() {
      console.log("checkout began");
      while (!existsSync("paid")) await setTimeout(20);
      await app.graphs.support.invoke("Hello", { threadId: "checkout" });
      ${lastStatement}
      return new Response("paid");
    }`;
}

/** The site must serve that route at /checkout, and print "receipt sent" after the response. */
export async function expectCheckoutToOutlastSigterm(server: Child, cwd: string, port: number): Promise<void> {
  const url = `http://127.0.0.1:${port}`;
  const checkout = fetch(`${url}/checkout`, { method: "PUT", headers: { origin: url } });
  await server.line(/checkout began/, { timeoutMs });
  server.signal("SIGTERM");
  const isRefused = () => fetch(url, { method: "HEAD" }).then(() => false, Boolean);
  await until(isRefused, { what: "the port to close", timeoutMs });
  writeFileSync(join(cwd, "paid"), "");
  expect(await (await checkout).text(), server.output).toBe("paid");
  await server.exited;
  expect(server.output).toContain("receipt sent");
}
