import { type ChildProcess, spawn } from "node:child_process";

export interface StartOptions {
  cwd?: string;
  /** Added to this process's environment. An undefined value removes the variable. */
  env?: Record<string, string | undefined>;
}

/** How a child ended: exactly one of the two is not null. */
export interface ExitStatus {
  code: number | null;
  signal: NodeJS.Signals | null;
}

// Only the tail of a child's output is kept, for error messages.
const maxOutputChars = 1_000_000;

/** A child process of a test. It never outlives the test's own process. */
export class Child {
  readonly pid: number;
  /** Settles when the child has ended and its output is read to the end. */
  readonly exited: Promise<ExitStatus>;
  readonly #process: ChildProcess;
  readonly #command: string;
  readonly #lines: string[] = [];
  readonly #partial = { stdout: "", stderr: "" };
  #output = "";
  #exitStatus: ExitStatus | undefined;
  #wake: () => void = () => {};
  #changed: Promise<void> = Promise.resolve();

  constructor(child: ChildProcess, command: string) {
    if (child.pid === undefined) throw new Error(`could not start ${command}`);
    this.pid = child.pid;
    this.#process = child;
    this.#command = command;
    this.#notifyWaiters();
    for (const stream of ["stdout", "stderr"] as const) {
      child[stream]?.setEncoding("utf8");
      child[stream]?.on("data", (text: string) => this.#read(stream, text));
    }
    this.exited = new Promise((resolve) => {
      child.once("close", (code, signal) => {
        runningChildren.delete(this);
        this.#exitStatus = { code, signal };
        resolve(this.#exitStatus);
        this.#notifyWaiters();
      });
    });
    runningChildren.add(this);
  }

  /** Everything the child has written so far, both streams in the order of arrival. */
  get output(): string {
    return this.#output;
  }

  /** The exit status, or undefined while the child is running. */
  get exitStatus(): ExitStatus | undefined {
    return this.#exitStatus;
  }

  /**
   * Waits for a whole line, of stdout or stderr, that matches; lines written before the call count too.
   * Throws an Error with the child's output when the time is up, or when the child ends without such a line.
   */
  async line(pattern: RegExp, options: { timeoutMs?: number; from?: number } = {}): Promise<RegExpExecArray> {
    const timeoutMs = options.timeoutMs ?? 30_000;
    const deadline = performance.now() + timeoutMs;
    for (let next = options.from ?? 0; ; ) {
      const changed = this.#changed;
      const status = this.#exitStatus;
      for (; next < this.#lines.length; next++) {
        const match = new RegExp(pattern, pattern.flags.replace(/[gy]/g, "")).exec(this.#lines[next] ?? "");
        if (match) return match;
      }
      if (status)
        throw this.#errorWithOutput(
          `exited (${status.signal ?? status.code}) without printing a line matching ${pattern}`,
        );
      if (!(await settlesBefore(changed, deadline))) {
        throw this.#errorWithOutput(`printed no line matching ${pattern} within ${timeoutMs} ms`);
      }
    }
  }

  /** The number of complete lines so far. Pass it to `line` as `from` to match only later lines. */
  get lineCount(): number {
    return this.#lines.length;
  }

  /** Sends a signal, unless the child has already exited. */
  signal(signal: NodeJS.Signals = "SIGKILL"): void {
    if (!this.#exitStatus) this.#process.kill(signal);
  }

  /** Kills the child with SIGKILL, frozen or not, and waits until it is gone. */
  async kill(): Promise<ExitStatus> {
    this.signal("SIGKILL");
    return this.exited;
  }

  /** Asks the child to end with SIGTERM, and kills it if it has not ended within `graceMs`. */
  async stop(graceMs = 5_000): Promise<ExitStatus> {
    this.signal("SIGTERM");
    await settlesBefore(this.exited, performance.now() + graceMs);
    return this.kill();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.kill();
  }

  #read(stream: "stdout" | "stderr", text: string): void {
    this.#output = (this.#output + text).slice(-maxOutputChars);
    const lines = (this.#partial[stream] + text).split(/\r?\n/);
    this.#partial[stream] = lines.pop() ?? "";
    if (lines.length === 0) return;
    this.#lines.push(...lines);
    this.#notifyWaiters();
  }

  #notifyWaiters(): void {
    this.#wake();
    this.#changed = new Promise((resolve) => {
      this.#wake = resolve;
    });
  }

  #errorWithOutput(what: string): Error {
    return new Error(`${this.#command} (pid ${this.pid}) ${what}. Output:\n${this.#output.slice(-4_000)}`);
  }
}

/** Starts a child whose stdin is empty and whose output is collected. Throws an Error if it cannot be started. */
export async function start(cmd: string, args: readonly string[], options: StartOptions = {}): Promise<Child> {
  const child = spawn(cmd, args, {
    cwd: options.cwd,
    env: { ...process.env, ...options.env },
    stdio: ["ignore", "pipe", "pipe"],
  });
  await new Promise<void>((resolve, reject) => {
    child.once("spawn", resolve);
    child.once("error", reject);
  });
  child.on("error", () => {});
  return new Child(child, [cmd, ...args].join(" "));
}

/** Runs a command to completion. Kills it and throws after `timeoutMs`, which defaults to 60,000. */
export async function run(
  cmd: string,
  args: readonly string[],
  options: StartOptions & { timeoutMs?: number } = {},
): Promise<ExitStatus & { output: string }> {
  const child = await start(cmd, args, options);
  const timeoutMs = options.timeoutMs ?? 60_000;
  const inTime = await settlesBefore(child.exited, performance.now() + timeoutMs);
  const status = await child.kill();
  if (!inTime) throw new Error(`${cmd} ${args.join(" ")} did not exit within ${timeoutMs} ms:\n${child.output}`);
  return { ...status, output: child.output };
}

async function settlesBefore(promise: Promise<unknown>, deadline: number): Promise<boolean> {
  let timer: NodeJS.Timeout | undefined;
  const timeout = new Promise<boolean>((resolve) => {
    timer = setTimeout(resolve, Math.max(0, deadline - performance.now()), false);
  });
  try {
    return await Promise.race([promise.then(() => true), timeout]);
  } finally {
    clearTimeout(timer);
  }
}

const runningChildren = new Set<Child>();

function killAll(): void {
  for (const child of runningChildren) child.signal("SIGKILL");
}

// Children must also die when the test process receives a signal or loses its parent.
process.on("exit", killAll);
process.once("disconnect", killAll);
for (const signal of ["SIGTERM", "SIGINT", "SIGHUP"] as const) {
  process.once(signal, () => {
    killAll();
    process.kill(process.pid, signal);
  });
}
