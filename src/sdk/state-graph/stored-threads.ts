/** What `CompiledGraph` needs to read its store directly. It loads on first use, since many graphs have no store. */
export { buildBranchRequest } from "../../engine/state/state-update-request.ts";
export { checkReader, ThreadRuleStore } from "../../run/residency/thread-rule-store.ts";
export { forkThreadRecord } from "../../run/store/thread-record.ts";
export { readStateSnapshot, toHistorySnapshot } from "./read-state-snapshot.ts";
export { warnAboutIgnoredSettings } from "./warn-about-ignored-settings.ts";
