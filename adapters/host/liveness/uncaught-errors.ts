/**
 * Handles uncaught exceptions and unhandled rejections. One that comes from a graph node fails only that node's run.
 * One that comes from this package ends the process, whose state can no longer be trusted.
 */

import process from "node:process";
import { asyncContext, type NodeContext } from "../../../src/engine/graph/nodes/node-context.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import type { Logger } from "../../../src/ports.ts";
import { findAllowedError } from "../../../src/run/globals/allowed-rejections.ts";
import { toSafeMessage } from "../../../src/util/safe-error.ts";
import { codeFolder } from "../package-info.ts";

export interface UncaughtErrorOptions {
  readonly logger: Logger;
  /** The process's region. If set, runs may have residency rules, so user error messages are kept out of the log. */
  readonly region: string;
  /** Ends the run of the node that the error came from. */
  fail(runId: string, error: AgentmaticError): void;
  exit(code: number): void;
}

export function handleUncaughtErrors({ logger, region, fail, exit }: UncaughtErrorOptions): void {
  const onUncaught = (thrown: unknown) => {
    // The attempt that caused it is over or pausing, and its run may be in the middle of a retry.
    if (findAllowedError(thrown)) return;
    // Bun loses the async context of a rejection, and Deno that of a timer. Exiting on every error without a context would
    // let one node's stray promise end all runs of the worker, so the stack trace then decides.
    const node = asyncContext()?.get() as NodeContext | undefined;
    const message = toSafeMessage(String(thrown instanceof Error ? thrown.message : thrown), thrown);
    if (node) {
      logger.log("error", "Uncaught error in a node; failing its run", {
        graph: node.graph,
        node: node.node,
        runId: node.runId,
        error: node.residency ? errorName(thrown) : message,
      });
      const place = node.node === node.graph ? `"${node.graph}"` : `"${node.node}" of "${node.graph}"`;
      const text = `Uncaught error in ${place}: ${message}`;
      fail(node.runId, new AgentmaticError("NodeFailed", text, { cause: thrown, details: { node: node.node } }));
    } else if (isInternalError(thrown)) {
      logger.log("error", "Uncaught internal error; the worker is exiting", {
        error: thrown instanceof Error ? thrown.stack : message,
      });
      exit(1);
    } else {
      logger.log("error", "Uncaught error in graph code that could not be attributed to a run", {
        error: region === "" ? message : errorName(thrown),
      });
    }
  };
  process.on("uncaughtException", onUncaught);
  process.on("unhandledRejection", onUncaught);
}

function errorName(thrown: unknown): string {
  return thrown instanceof Error ? thrown.name : typeof thrown;
}

const packageFolders: readonly string[] = ["src", "adapters", "bin"].map((name) => `${codeFolder}/${name}/`);

/**
 * Returns true if the first non-runtime stack frame is in this package. Socket errors have no such frame and return
 * false.
 */
export function isInternalError(thrown: unknown): boolean {
  const stack = thrown instanceof Error ? (thrown.stack ?? "") : "";
  const frames = stack.split("\n").filter((line) => /^\s+at /.test(line));
  const first = frames.find((line) => !/\((node|ext|native):|at (node|ext|native):|\[native code\]/.test(line)) ?? "";
  return packageFolders.some((folder) => first.includes(folder));
}
