/**
 * Prepares an application as the commands prepare themselves: loads `.env`, reports mistakes in it, and installs the outbound
 * guard before any HTTP client loads. Use it as `node --import agentmatic/preload`, or with Deno's or Bun's `--preload`.
 *
 * @module
 */

import { installOutboundGuardIn, prepareChecksFor } from "../src/run/globals/outbound/outbound-guard.ts";
import { regionFromEnvironment } from "../src/run/residency/environment-settings.ts";
import { loadEnvFiles } from "./loader/env-files.ts";

loadEnvFiles([], { isBackend: true });
installOutboundGuardIn(regionFromEnvironment());
await prepareChecksFor(undefined);
