/**
 * Starts child processes with this process's permissions. Deno's `process.execArgv` is empty, its permission lists
 * cannot be enumerated, and it gives a child without flags every permission. So the flags come from the command line.
 */
import { spawnSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import process from "node:process";
import { AgentmaticError } from "../../../src/errors.ts";
import { hasAllPermissions, isPermitted } from "../deno-permissions.ts";
import { isInDenoExecutable } from "../package-info.ts";

const permissionFlag = /^(?:--(?:allow-(?!scripts)|deny-|ignore-)[a-z]+|--permission-set|-[qAPRWINES]+)(?:=|$)/;
const moduleFlag = /^--(?:no-config|no-lock|no-remote|cached-only|unstable-[\w-]+)$/;
const flagWithValue = /^(?:-c|--config|--import-map|--cert|--conditions)(?:=|$)/;

/** Deno lets only an unrestricted process read /proc, which `deno eval` is. */
const printParentCommandLine = `await Deno.stdout.write(Deno.readFileSync("/proc/" + Deno.ppid + "/cmdline"))`;

let denoArguments: readonly string[] | undefined;

/** Replaces the arguments in the process list, which may contain passwords, after saving those that children need. */
export function setProcessTitle(title: string): void {
  if ("Deno" in globalThis && !isInDenoExecutable) denoArguments ??= readDenoArguments();
  process.title = title;
}

/**
 * Returns the arguments for `process.execPath` that run `script`.
 *
 * @throws `FailedPrecondition` on Deno if the permissions cannot be passed on.
 */
export function runtimeArguments(script: string): string[] {
  if (!("Deno" in globalThis)) return [script];
  if (!denoArguments && !hasAllPermissions()) {
    const advice = "Pass --allow-run=deno, or start each worker yourself with agentmatic-worker.";
    throw new AgentmaticError("FailedPrecondition", `Cannot start workers with this process's permissions. ${advice}`);
  }
  // Otherwise each starting process copies linked packages into node_modules again, while the others import them.
  const installed = /[\\/]node_modules[\\/]/.test(script) ? ["--node-modules-dir=manual"] : [];
  return ["run", "--no-prompt", ...installed, ...selectInheritedFlags(denoArguments ?? ["--allow-all"]), script];
}

/** Keeps the flags for permissions and module resolution, but none such as `--watch` or `--inspect`. */
function selectInheritedFlags(args: readonly string[]): string[] {
  return args.flatMap((arg, index) => {
    if (flagWithValue.test(arg)) return arg.includes("=") ? [arg] : args.slice(index, index + 2);
    return permissionFlag.test(arg) || moduleFlag.test(arg) ? [arg] : [];
  });
}

/** Returns the arguments before the script's name, or undefined if they cannot be read. */
function readDenoArguments(): string[] | undefined {
  const args = process.platform === "linux" ? readFromProc() : readFromPs();
  // `deno x` and `deno task` can grant permissions without a flag.
  return args?.some((arg) => arg !== "-q" && permissionFlag.test(arg)) ? args : undefined;
}

function readFromProc(): string[] | undefined {
  // A chroot or a sandbox may have no /proc.
  if (hasAllPermissions() && !existsSync("/proc/self/cmdline")) return undefined;
  const text = hasAllPermissions()
    ? readFileSync("/proc/self/cmdline", "utf8")
    : outputOf(process.execPath, ["eval", "--no-config", "--no-npm", printParentCommandLine]);
  // The script, its arguments and the empty string after the last separator are as many as `argv` has.
  return text?.split("\0").slice(1, -process.argv.length);
}

/** `ps` separates arguments with spaces, so a flag's value extends to the next flag. */
function readFromPs(): string[] | undefined {
  const text = outputOf("ps", ["-ww", "-o", "args=", "-p", String(process.pid)])?.trimEnd();
  const scriptArguments = ["", ...process.argv.slice(2)].join(" ");
  if (!text?.endsWith(scriptArguments)) return undefined;
  const beforeScript = text.slice(0, text.length - scriptArguments.length).replace(/ \S+$/, "");
  return beforeScript.split(/ (?=-)|(?<= -[\w-]+) /);
}

function outputOf(command: string, args: readonly string[]): string | undefined {
  if (!isPermitted({ name: "run", command })) return undefined;
  try {
    const { status, stdout } = spawnSync(command, args, { encoding: "utf8" });
    return status === 0 ? stdout : undefined;
  } catch {
    // Most commands start no child. `runtimeArguments` reports the failure to those that do.
    return undefined;
  }
}
