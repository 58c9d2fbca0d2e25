import { isPreview } from "../../../run/is-preview.ts";
import type { RunSpec } from "../../../run/run-record.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { loadThreadRuns } from "../../../storage/retention/deletion/cleanup-eligibility.ts";

/** A run, or the due tick of a schedule. */
export interface MarkedRun extends Pick<RunSpec, "app" | "createdAtMs"> {
  readonly graph: { readonly name: string };
}

/** The app that a coordinator belongs to, if it has a name. */
export interface NamedApp {
  readonly name: string;
  /** Whether apps of other names have used the store lately. */
  readonly sharesStore: boolean;
  lists(graphName: string): boolean;
  /** Whether the run belongs to such an app. */
  isReserved(run: MarkedRun): boolean;
}

/** Keeps a coordinator's background work from the runs of other deployments: production's in a preview, and another app's. */
export class RunScope {
  readonly isPreview: boolean = isPreview();
  app: NamedApp | undefined;
  readonly #saver: Saver;

  constructor(saver: Saver) {
    this.#saver = saver;
  }

  /** Returns the spec with which this deployment admits a run. */
  mark(spec: RunSpec): RunSpec {
    const [app, isPreview] = [this.appFor(spec.graph.name), this.isPreview];
    return app || isPreview ? { ...spec, ...(app && { app }), ...(isPreview && { preview: true }) } : spec;
  }

  /** Returns the app's name if it lists the graph. It must not keep a run from the app that can execute it. */
  appFor(graphName: string): string | undefined {
    return this.app?.lists(graphName) ? this.app.name : undefined;
  }

  includes(spec: RunSpec): boolean {
    return (!this.isPreview || spec.preview === true) && !this.app?.isReserved(spec);
  }

  /** A missing run is included, so that what it has left behind is cleaned up. */
  async includesRun(runId: string): Promise<boolean> {
    if (!this.isPreview && !this.app) return true;
    const run = await this.#saver.getRun(runId, { omitInput: true });
    return !run || this.includes(run.spec);
  }

  /** A thread belongs to the deployment of its newest run. */
  async includesThread(threadId: string): Promise<boolean> {
    if (!this.isPreview && !this.app?.sharesStore) return true;
    const [newest] = await loadThreadRuns(this.#saver, threadId);
    return !newest || this.includes(newest.spec);
  }
}
