/** What a route knows about the server and the caller. */

import type { Ports } from "../../../ports.ts";
import type { RunsApi } from "../../../run/api/runs-api.ts";
import type { DataApi } from "../../../run/api/thread-search-and-store-api.ts";
import type { JsonObject } from "../../../run/request/json-types.ts";
import type { CallerContext } from "../../../run/request/normalize-run-context.ts";
import type { ThreadTtl } from "../../../run/store/thread-record.ts";
import type { UpdateLocation } from "../../../storage/checkpoint/read/find-checkpoint-before-update.ts";
import type { EmbeddingIndex, StoreTtl } from "../../../storage/long-term-store/long-term-store.ts";
import type { ThreadHistory } from "../../../storage/retention/deletion/thread-history.ts";
import type { ResumeHistory } from "../../../storage/waits/resumes/resume-history.ts";
import type { ServedGraph } from "../graphs/served-graph-inspector.ts";
import type { RecordStore } from "../record-store.ts";
import type { Authorizer } from "./authorizer.ts";

export type ThreadResumes = Pick<ResumeHistory, keyof ResumeHistory>;

/** The services, restricted to a caller's tenant, permissions and residency rule. */
export interface CallerScope {
  readonly runs: RunsApi;
  readonly data: DataApi;
  readonly records: RecordStore;
  readonly notifier: NewRunNotifier;
  readonly auth: Authorizer;
  readonly context: CallerContext;
  /** The residency zone of the caller's threads, or "". */
  readonly zone: string;
  /** Throws if the caller's residency rule excludes the embedding model's region. */
  readonly checkRegion: (region: string | undefined) => void;
  /** False for a tenant that has not run the graph, whose nodes and edges may have been built for another. */
  readonly maySeeStructure: (graph: string) => Promise<boolean>;
  /** Returns a checkpoint's ID. Pass only updates from `runs.join`, which checks the run's residency rule. */
  readonly findCheckpointBeforeUpdate: (update: UpdateLocation) => Promise<string | undefined>;
  /** Checks no access, so pass only a thread that `data` has returned. */
  readonly historyOf: (threadId: string) => Pick<ThreadHistory, "prune" | "deleteRun">;
  /** Checks no access, so show a resume only with its run from `runs`, and its input only if that run has its metadata. */
  readonly resumesOf: (threadId: string) => ThreadResumes;
  /** Throws if the caller's token is no longer valid. */
  readonly reauthorize?: (() => Promise<void>) | undefined;
}

export type AssistantDefaults = Readonly<
  Record<string, { readonly config?: JsonObject; readonly context?: JsonObject }>
>;

export interface ApiCall extends CallerScope {
  readonly assistants: AssistantDefaults;
  readonly graphs: ReadonlyMap<string, ServedGraph>;
  readonly ports: Ports;
  readonly keepStoppedText: boolean;
  readonly storeIndex: EmbeddingIndex | undefined;
  readonly storeTtl: StoreTtl | undefined;
  readonly threadTtl: ThreadTtl | undefined;
  /** The request's headers that a graph may see. */
  readonly configurableHeaders: Readonly<Record<string, string>>;
  /** Logs an unexpected error. */
  readonly onError: (thrown: unknown) => void;
}

export interface ApiEnv {
  Variables: { call: ApiCall };
}

/** The feed as one caller sees it, with that caller's thread IDs. */
export interface NewRunNotifier {
  /** Returns a function that unsubscribes. */
  subscribe(threadId: string, listener: () => void): () => void;
  /** Reports a run that this process has accepted. */
  notify(threadId: string): void;
}
