import { resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { wrapMethodOnce } from "../../src/util/wrap-method-once.ts";

interface ThreadsClient {
  fetch(this: ThreadsClient, path: string, options?: object): Promise<unknown>;
}

/**
 * Keeps the project's copies of the LangGraph SDK from merging identical reads, and marks their requests as `isUnshared`.
 * Missing a copy is safe, because reads without that mark are not sent as the run's user.
 */
export async function stopSharingSdkReads(graphsPath = "package.json"): Promise<void> {
  const { resolvePackage } = await import("../loader/transpiler.ts");
  const patchCopyOf = async (importer: string) => {
    const { Client } = await import(resolvePackage("@langchain/langgraph-sdk/client", importer));
    wrapMethodOnce(
      Object.getPrototypeOf(new Client().threads) as ThreadsClient,
      "fetch",
      (send) =>
        function (path, options) {
          return send.call(this, path, { ...options, dedupe: false, isUnshared: true });
        },
    );
  };
  const project = resolve(graphsPath);
  const patchRemoteGraph = async () => patchCopyOf(fileURLToPath(resolvePackage("@langchain/langgraph", project)));
  await Promise.allSettled([patchCopyOf(project), patchRemoteGraph()]);
}
