import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { serve } from "@hono/node-server";
import { expect } from "vitest";
import type { createApp } from "../../../adapters/app/mod.ts";
import { buildConsole } from "../../../scripts/build-console.ts";
import { tokenAccess } from "../../../src/run/auth/bearer-tokens.ts";
import { openBrowser } from "../../support/browser.ts";
import { ConsolePage, desktop } from "./console-page.ts";

export const tokens = { operator: "o".repeat(40), reader: "r".repeat(40) };

/** Starts an app with its console. The returned function opens a new browser, whose time zone is nine hours ahead of UTC. */
export async function serveConsole(
  app: Pick<ReturnType<typeof createApp>, "start" | "close" | "handler">,
  stack: AsyncDisposableStack,
): Promise<(route: string, token?: string) => Promise<ConsolePage>> {
  expect(await buildConsole()).toMatchObject({ ok: true });
  await app.start();
  stack.defer(() => app.close({ drainMs: 0 }));
  const access = tokenAccess([
    { subject: "operator", token: tokens.operator, actions: ["read", "run"] },
    { subject: "reader", token: tokens.reader, actions: ["read"] },
  ]);
  const server = serve({ fetch: app.handler({ access, console: true }), hostname: "127.0.0.1", port: 0 });
  stack.defer(() => void server.close());
  await once(server, "listening");
  const browser = stack.adopt(await openBrowser(), (opened) => opened.close());
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/console`;
  return async (route, token) => {
    const ui = new ConsolePage(await browser.newPage({ viewport: desktop, timezoneId: "Asia/Tokyo" }), url);
    await ui.open(route);
    if (token) await ui.signIn(token);
    return ui;
  };
}
