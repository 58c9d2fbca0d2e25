/** Marks the commits that other invocations must not treat as a conflicting write, such as the release of a claim. */

const nonFencingSeparator = "/then/";

/**
 * Builds the ID of a commit that must not fence out invocations that read the thread before it. The ID starts with that
 * of the last fencing commit, which is the part that those invocations compare.
 */
export function nonFencingCommitId(before: string | null, id: string): string {
  return lastFencingCommitId(before) + nonFencingSeparator + id;
}

/** Returns true if `commitId` is `id` or its non-fencing form. */
export function isCommit(commitId: string | null | undefined, id: string): boolean {
  return commitId === id || commitId?.endsWith(nonFencingSeparator + id) === true;
}

export function lastFencingCommitId(commitId: string | null | undefined): string {
  return (commitId ?? "").split(nonFencingSeparator, 1)[0]!;
}
