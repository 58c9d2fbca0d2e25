import type { Address } from "../../../../adapters/host/network/address.ts";
import { formatAddress } from "../../../../adapters/host/network/address.ts";
import { bundled } from "../../../support/bundle.ts";
import { run } from "../../../support/process.ts";
import { snapshotFlags } from "../../../support/runtimes/startup-snapshot.ts";

const file = bundled("bin/agentmatic.ts");

export function createCli(server: Address) {
  const baseArgs = [...snapshotFlags(), "--no-warnings", file, "--server", formatAddress(server)];
  return (...args: readonly string[]) => run(process.execPath, [...baseArgs, ...args]);
}
