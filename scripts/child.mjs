// @ts-check
// Runs a program as `exec` would: it shares the terminal, receives the signals and decides the exit status.
import { spawn } from "node:child_process";

/** @type {NodeJS.Signals[]} */
const forwardedSignals = ["SIGINT", "SIGTERM", "SIGHUP"];

/**
 * @param {string} command program to run
 * @param {string[]} args its arguments
 * @param {NodeJS.ProcessEnv} env its environment
 * @returns {void} this process exits with the program's exit code or signal
 */
export function delegateTo(command, args, env) {
  const child = spawn(command, args, { stdio: "inherit", env });
  for (const signal of forwardedSignals) {
    process.on(signal, () => {
      // The terminal already sent Ctrl-C to the child. A second SIGINT would force it to exit.
      if (signal !== "SIGINT" || !process.stdin.isTTY) child.kill(signal);
    });
  }
  child.on("error", (error) => {
    console.error(error.message);
    process.exit(1);
  });
  child.on("exit", (code, signal) => {
    if (!signal) process.exit(code ?? 1);
    // A program that is killed, for example for lack of memory, cannot say so itself.
    if (!forwardedSignals.includes(signal)) console.error(`${command} was killed by ${signal}.`);
    process.removeAllListeners(signal);
    process.kill(process.pid, signal);
  });
}
