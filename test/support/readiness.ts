/** Recognizes the lines that the commands print when they are ready, so that no test repeats their wording. */
import type { Child } from "./process.ts";

type WaitOptions = Parameters<Child["line"]>[1];

export interface ListeningWorker {
  readonly address: string;
  /** The metrics address, or "none". */
  readonly metrics: string;
  /** The worker ID. A comma-separated list under `--processes`, and empty for `agentmatic serve`. */
  readonly id: string;
}

/** Waits until `agentmatic-worker` or `agentmatic serve` is listening. */
export async function waitForWorker(child: Child, options?: WaitOptions): Promise<ListeningWorker> {
  const pattern = /^agentmatic(?:-worker)? listening on (\S+) \(metrics (\S+)\) (?:id=(\S+)|store=\S+)$/;
  const [, address = "", metrics = "", id = ""] = await child.line(pattern, options);
  return { address, metrics, id };
}

/** Waits until `agentmatic dev` is listening. */
export async function waitForDevServer(
  child: Child,
  options?: WaitOptions,
): Promise<{ address: string; graphNames: string }> {
  const [, graphNames = "", address = ""] = await child.line(/^serving (.*) on (\S+),/, options);
  return { address, graphNames };
}

/** Waits until `agentmatic dev` has reloaded its graphs. */
export async function waitForReload(child: Child, options?: WaitOptions): Promise<void> {
  await child.line(/^reloaded$/, options);
}

/** Waits until `agentmatic serve` or `agentmatic dev` serves the LangGraph API, and returns its URL. */
export async function waitForLangGraphApi(child: Child, options?: WaitOptions): Promise<string> {
  const [, url = ""] = await child.line(/^LangGraph API: (\S+)/, options);
  return url;
}
