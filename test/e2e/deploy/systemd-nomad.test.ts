/** The flags that the systemd unit and the Nomad job start a worker with. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { parseFlags } from "../../../bin/worker-cli/flags.ts";
import { root } from "../../support/imports.ts";

const readDeployFile = (...path: readonly string[]) => readFileSync(join(root, "deploy", ...path), "utf8");

it("the systemd unit uses the standard ports, multiple processes and a stop timeout that outlasts the drain", () => {
  const unit = readDeployFile("systemd", "agentmatic-worker.service");
  const [, args = ""] = /^ExecStart=\S+\/agentmatic-worker (.*)$/m.exec(unit) ?? [];
  const expected = { listen: "0.0.0.0:9090", metrics: "0.0.0.0:9091", graphs: "./graphs.ts" };
  expect(parseFlags(args.split(" "), "1", () => {})).toMatchObject({ ...expected, processes: expect.any(Number) });
  // The environment variable must point to the credential that systemd loads.
  expect(unit).toContain("LoadCredential=tokens:/etc/agentmatic.tokens\nEnvironment=AGENTMATIC_TOKENS=%d/tokens\n");
  expect(Number(/^TimeoutStopSec=(\d+)$/m.exec(unit)?.[1])).toBeGreaterThan(30);
});

it("the Nomad job uses the standard ports, a readiness check and a kill timeout that outlasts the drain", () => {
  const job = readDeployFile("nomad", "agentmatic-worker.nomad.hcl");
  const args = JSON.parse(/^ +args += (\[.*\])$/m.exec(job)?.[1] ?? "[]") as string[];
  const expected = { listen: "0.0.0.0:9090", metrics: "0.0.0.0:9091", processes: 1 };
  expect(parseFlags(args, "1", () => {})).toMatchObject(expected);
  expect(job).toMatch(/port "grpc" \{ to = 9090 \}\s+port "metrics" \{ to = 9091 \}/);
  expect(job).toContain('path     = "/readyz"');
  expect(job).toContain('destination = "secrets/tokens"');
  expect(job).toMatch(/AGENTMATIC_TOKENS = "\$\{NOMAD_SECRETS_DIR\}\/tokens"/);
  expect(Number(/^ +kill_timeout = "(\d+)s"$/m.exec(job)?.[1])).toBeGreaterThan(30);
});
