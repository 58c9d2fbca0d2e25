/**
 * Runs the RPC cases between every pair of runtimes. Outside a long run, each pair uses one protocol and either plaintext
 * or mTLS, chosen so that every runtime still uses all of them, both as a server and as a client.
 */
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { type Child, run, start } from "../../support/process.ts";
import { runtimes } from "../../support/runtimes.ts";
import { isLong, sampled } from "../../support/seed.ts";

const program = join(import.meta.dirname, "../../integration/rpc/cross-runtime-runner.ts");

const securityModes = ["plaintext", "mTLS"] as const;
const protocols = ["grpc-web", "grpc", "connect"] as const;
const all = runtimes();
const servers = all.flatMap((serving, serverIndex) =>
  securityModes.map((security, modeIndex) => {
    const clients = all
      .map((runtime, index) => ({ ...runtime, transports: sampled(protocols, 1, serverIndex + 2 * index).join() }))
      .filter((_, index) => isLong || (serverIndex + index) % securityModes.length === modeIndex);
    return { name: serving.name, security, serving, clients };
  }),
);

describe.each(servers)("a server on $name, $security", ({ serving, security, clients }) => {
  const tlsArgs = security === "mTLS" ? ["tls"] : [];
  let server: Child;
  let address: string;

  beforeAll(async () => {
    const { cmd, args } = serving.command([program, "serve", ...tlsArgs]);
    server = await start(cmd, args);
    [, address = ""] = await server.line(/^serving on (\S+)$/, { timeoutMs: 30_000 });
  });
  afterAll(() => server.kill());

  it.each(clients)("serves a client on $name over $transports", async ({ command, transports }) => {
    const { cmd, args } = command([program, "call", address, transports, ...tlsArgs]);
    const { code, output } = await run(cmd, args, { timeoutMs: 100_000 });
    expect(output).toMatch(/\d\d passed, 0 failed\n$/);
    expect(code).toBe(0);
  });
});
