import { detectServerlessPlatform } from "../../src/run/residency/platform-location.ts";
import { emitWarning } from "../../src/util/optional-runtime-apis.ts";
import { isBuilding } from "../host/config/build-phase.ts";

/** Only coordinators wake sleeps, continue child runs and replace lost workers, so one must always be running. */
export function warnAboutServerlessPlatform(): void {
  const platform = detectServerlessPlatform();
  if (!platform || isBuilding()) return;
  emitWarning(
    `This backend embeds a coordinator on ${platform}, which suspends it between requests. Sleeps, child runs and recovery then stall, and every instance keeps database connections open. Run "agentmatic serve" next to the workers, and replace the ClusterConfig with Agent.connect(name, { url, token }). See docs/backend/serverless.md.`,
  );
}
