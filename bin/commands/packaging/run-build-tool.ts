import { spawn } from "node:child_process";
import { AgentmaticError } from "../../../src/errors.ts";

/** Runs a program with inherited output. Throws `FailedPrecondition` if it is missing or fails. */
export async function runBuildTool(program: string, args: readonly string[]): Promise<void> {
  const child = spawn(program, args, { stdio: ["ignore", "inherit", "inherit"] });
  const code = await new Promise<number>((done, fail) => {
    child.once("error", () =>
      fail(new AgentmaticError("FailedPrecondition", `${program} is not in PATH; install it to run this build`)),
    );
    child.once("close", (code) => done(code ?? 1));
  });
  if (code !== 0)
    throw new AgentmaticError("FailedPrecondition", `${program} ${args[0]} failed with exit code ${code}`);
}
