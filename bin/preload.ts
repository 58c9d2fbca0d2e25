/**
 * Prepares an application as the commands prepare themselves: loads `.env` and reports mistakes in it. Before any library loads, it
 * installs the outbound guard, and patches the clock and the random functions for workflows. Use it as
 * `node --import agentmatic/preload`, or with Deno's or Bun's `--preload`.
 *
 * @module
 */

import { installOutboundGuardIn, prepareChecksFor } from "../src/run/globals/outbound/outbound-guard.ts";
import { regionFromEnvironment } from "../src/run/residency/environment-settings.ts";
import { loadEnvFiles } from "./loader/env-files.ts";
import { patchBeforeUserCode } from "./loader/patch-before-user-code.ts";

patchBeforeUserCode();
loadEnvFiles([], { isBackend: true });
installOutboundGuardIn(regionFromEnvironment());
await prepareChecksFor(undefined);
