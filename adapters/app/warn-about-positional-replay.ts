import type { Logger } from "../../src/ports.ts";
import { graphOf } from "../host/config/exported-graphs.ts";

const message =
  "These definitions use positional replay, so a recovery or a deploy can repeat a finished call or give it another call's result. " +
  'Set replay: "named" in their options, or call .replay("named") on an agent builder. ' +
  "A thread that waits inside a step cannot change its mode: if there are any, deploy the change under a new graph name, and keep " +
  "the old definition until they end. See docs/reference/replay.md#replay-mode-changed";

/**
 * Logs one warning for the definitions of an app that lack named replay. A hosted graph is exempt, because LangGraph.js replays it.
 *
 * @param warned The names that an earlier `start()` or a reload of the app has reported. This call adds to them.
 */
export function warnAboutPositionalReplay(definitions: object, warned: Set<string>, logger: Logger): void {
  const names: string[] = [];
  for (const definition of Object.values(definitions)) {
    const { name, replay, hosted } = graphOf(definition)!.plan;
    if (replay === "named" || hosted || warned.has(name)) continue;
    warned.add(name);
    names.push(name);
  }
  if (names.length > 0) logger.log("warn", message, { graphs: names.join(", ") });
}
