/** Runs every client in tools/network-clients on each runtime and in both enforcing modes, against loopback servers. */
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { expect, test } from "vitest";
import { startAnyProtocolServer } from "../../../support/network/any-protocol-server.ts";
import { run } from "../../../support/process.ts";
import { runtimes } from "../../../support/runtimes.ts";
import { sampled } from "../../../support/seed.ts";
import { requirePackages } from "../../../support/tools.ts";
import { until } from "../../../support/wait.ts";
import type { Attempt, Sender } from "./outbound-clients-child.ts";

type Row = readonly [Sender, server: "eu" | "us" | "undeclared", outcome: "sent" | "refused"];

const expectations: Record<"enforce" | "pinned", readonly Row[]> = {
  enforce: [
    ["eu-run", "eu", "sent"],
    // This leaves an open connection behind, which the EU run must not use.
    ["other-run", "us", "sent"],
    ["eu-run", "us", "refused"],
    ["eu-run", "undeclared", "refused"],
    ["background", "us", "sent"],
  ],
  pinned: [
    ["background", "us", "refused"],
    ["background", "eu", "sent"],
    ["eu-run", "eu", "sent"],
    ["eu-run", "us", "refused"],
    ["eu-run", "undeclared", "refused"],
    ["other-run", "undeclared", "refused"],
  ],
};

const cases = runtimes().flatMap((runtime) =>
  Object.entries(expectations).map(([mode, rows]) => ({ name: runtime.name, runtime, mode, rows })),
);

test.each(sampled(cases, 2, 2))(
  "no client leaves the EU on $name in mode $mode",
  async ({ runtime, mode, rows }) => {
    await using eu = await startAnyProtocolServer();
    await using us = await startAnyProtocolServer();
    await using undeclared = await startAnyProtocolServer();
    const servers = { eu, us, undeclared };
    const cwd = join(requirePackages("network-clients"), "..");
    const attempts = rows.map(([sender, server]): Attempt => [sender, server, servers[server].url]);
    const { cmd, args } = runtime.command([
      join(import.meta.dirname, "outbound-clients-child.ts"),
      pathToFileURL(join(cwd, "clients.js")).href,
      JSON.stringify(attempts),
    ]);
    const env = {
      AGENTMATIC_REGION: "eu-west-1",
      AGENTMATIC_OUTBOUND_GUARD: mode,
      AGENTMATIC_HOST_REGIONS: `${eu.host}=eu,${us.host}=us`,
    };
    const { output } = await run(cmd, args, { cwd, env, timeoutMs: 120_000 });
    expect(output).toContain("outcomes {");
    const outcomes: Record<string, string> = JSON.parse(/^outcomes (.*)/m.exec(output)![1]!);

    const clients = [...new Set(Object.keys(outcomes).map((text) => /-by-(.*)-to-/.exec(text)![1]))];
    expect(clients.length).toBeGreaterThanOrEqual(24);
    const expected = clients.flatMap((client) =>
      rows.map(([sender, server, outcome]) => [`from-${sender}-by-${client}-to-${server}`, outcome] as const),
    );
    expect(outcomes).toEqual(Object.fromEntries(expected));
    const arrived = () =>
      new Set([eu, us].flatMap(({ received }) => received.join(" ").match(/from-[a-z\d-]+?-to-(eu|us)/g) ?? []));
    const sent = expected.flatMap(([text, outcome]) => (outcome === "sent" ? [text] : []));
    await until(() => arrived().size >= sent.length, { what: "the last datagram" });
    expect(arrived()).toEqual(new Set(sent));
    expect([undeclared.connections, undeclared.received]).toEqual([0, []]);
    if (mode === "pinned") expect(us.connections).toBe(0);
  },
  150_000,
);
