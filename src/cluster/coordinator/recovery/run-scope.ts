import { checkPreviewIsKnown, findPreview } from "../../../run/preview.ts";
import type { RunSpec } from "../../../run/run-record.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { loadThreadRuns } from "../../../storage/retention/deletion/cleanup-eligibility.ts";

/** A run, or the due tick of a schedule. */
export interface MarkedRun extends Pick<RunSpec, "app"> {
  readonly graph: { readonly name: string };
}

/** The app that a coordinator belongs to, if it has a name. */
export interface NamedApp {
  readonly name: string;
  /** Returns false if no app with another name has used the store. */
  sharesStore(): boolean;
  lists(graphName: string): boolean;
  /** Whether the run belongs to another app. */
  isReserved(run: MarkedRun): boolean;
}

/** Decides which runs a coordinator's background work covers. It skips other apps' runs, and a preview covers only its own. */
export class RunScope {
  /** The name of this deployment, if it is a preview. */
  readonly preview: string | undefined = findPreview()?.name;
  app: NamedApp | undefined;
  readonly #saver: Saver;

  constructor(saver: Saver) {
    checkPreviewIsKnown(saver);
    this.#saver = saver;
  }

  /** Marks a new run's spec with this app and preview. A run that continues another app's run keeps that app's name. */
  mark(spec: RunSpec): RunSpec {
    const [app, preview] = [this.app?.isReserved(spec) ? spec.app : this.appFor(spec.graph.name), this.preview];
    return app || preview ? { ...spec, ...(app && { app }), ...(preview && { preview }) } : spec;
  }

  /** Returns the app's name if it lists the graph. It must not keep a run from the app that can execute it. */
  appFor(graphName: string): string | undefined {
    return this.app?.lists(graphName) ? this.app.name : undefined;
  }

  includes(spec: RunSpec): boolean {
    return (!this.preview || spec.preview === this.preview) && !this.app?.isReserved(spec);
  }

  /** A missing run counts as included, so that its leftovers are cleaned up. A preview excludes it, because its owner is unknown. */
  async includesRun(runId: string): Promise<boolean> {
    if (!this.preview && !this.app) return true;
    const run = await this.#saver.getRun(runId, { omitInput: true });
    return run ? this.includes(run.spec) : !this.preview;
  }

  /** A thread belongs to the deployment of its newest run. */
  async includesThread(threadId: string): Promise<boolean> {
    if (!this.preview && !this.app?.sharesStore()) return true;
    const [newest] = await loadThreadRuns(this.#saver, threadId);
    return newest ? this.includes(newest.spec) : !this.preview;
  }
}
