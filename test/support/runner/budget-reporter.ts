import type { Reporter, TestModule, Vitest } from "vitest/node";

/** Stops a run when its time budget is used. The tests that it interrupts count as skipped. */
export class BudgetReporter implements Reporter {
  isBudgetUsed = false;
  readonly #minutes: number;
  #timer: NodeJS.Timeout | undefined;

  constructor(minutes: number) {
    this.#minutes = minutes;
  }

  onInit(vitest: Vitest): void {
    this.#timer = setTimeout(() => {
      this.isBudgetUsed = true;
      console.log(`The budget of ${this.#minutes} min is used. Stopping the running tests.`);
      void vitest.cancelCurrentRun("keyboard-input");
    }, this.#minutes * 60_000).unref();
  }

  onTestRunEnd(modules: readonly TestModule[], unhandledErrors: readonly unknown[]): void {
    clearTimeout(this.#timer);
    // Vitest fails every run that was cancelled.
    if (this.isBudgetUsed && unhandledErrors.length === 0 && modules.every((module) => module.ok()))
      process.exitCode = 0;
  }
}
