/** The graph of handoff.test.ts, for a worker that kills itself once it has started EXECUTIONS nodes. */
import process from "node:process";
import { ExecutionLogReader, executionLogVariable } from "../cluster/support/execution-log.ts";

export { relay } from "../cluster/graphs.ts";

const log = new ExecutionLogReader(process.env[executionLogVariable]!);

// This timer shares its event loop with the nodes' longer sleeps, so the run cannot outpace it on a loaded machine.
setInterval(() => {
  const executions = log.starts().filter(({ pid }) => pid === process.pid).length;
  if (executions >= Number(process.env.EXECUTIONS)) process.kill(process.pid, "SIGKILL");
}, 10);
