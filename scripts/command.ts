import { spawn } from "node:child_process";
import { delimiter, dirname, join } from "node:path";
import { findBinary } from "../test/support/runtimes.ts";

/** The repository's folder. */
export const root: string = dirname(import.meta.dirname);

export interface Outcome {
  ok: boolean;
  /** stdout and stderr, interleaved. */
  output: string;
  /** The step could not run on this machine and counts as skipped. `output` gives the reason. */
  skipped?: boolean;
}

export interface CommandOptions {
  cwd?: string;
  env?: NodeJS.ProcessEnv;
  /** Streams the output to the terminal instead of collecting it. */
  show?: boolean;
}

/** Returns the environment with the current Node, node_modules/.bin, Deno and Bun first in PATH. */
export function environment(): NodeJS.ProcessEnv {
  const others = (["deno", "bun"] as const).flatMap((name) => findBinary(name) ?? []).map((path) => dirname(path));
  const folders = [dirname(process.execPath), join(root, "node_modules", ".bin"), ...others];
  return { ...process.env, PATH: [...folders, process.env.PATH ?? ""].join(delimiter) };
}

/** Runs a program to completion. If it cannot be started, the outcome is a failure with the reason as output. */
export function command(cmd: string, args: readonly string[], options: CommandOptions = {}): Promise<Outcome> {
  const child = spawn(cmd, args, {
    cwd: options.cwd ?? root,
    env: { ...environment(), ...options.env },
    stdio: ["ignore", options.show ? "inherit" : "pipe", options.show ? "inherit" : "pipe"],
  });
  return new Promise((resolve) => {
    let output = "";
    for (const stream of [child.stdout, child.stderr]) {
      stream?.setEncoding("utf8").on("data", (text: string) => {
        output += text;
      });
    }
    child.once("error", (error) => resolve({ ok: false, output: `${cmd}: ${error.message}` }));
    child.once("close", (code) => resolve({ ok: code === 0, output }));
  });
}

/** Combines outcomes into one that succeeds only if all of them did. */
export function allOf(outcomes: readonly Outcome[]): Outcome {
  return { ok: outcomes.every(({ ok }) => ok), output: outcomes.map(({ output }) => output).join("") };
}
