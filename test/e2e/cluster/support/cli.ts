/** Runs the `agentmatic` CLI against a coordinator's runs service. */
import { join } from "node:path";
import type { Address } from "../../../../adapters/host/network/address.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { run } from "../../../support/process.ts";

const file = join(import.meta.dirname, "../../../../bin/agentmatic.ts");

export function createCli(server: Address) {
  const baseArgs = ["--no-warnings", file, "--server", formatAddress(server)];
  return (...args: readonly string[]) => run(process.execPath, [...baseArgs, ...args]);
}
