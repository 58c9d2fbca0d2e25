/**
 * Defines the key layout. A thread's keys share a hash tag, so one script can access them all on a cluster
 * (https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/#hash-tags).
 *
 * - `<prefix>:{t:<thread>}:head` (hash): the claim (`epoch`, `nonce`), the latest commit (`commit`, `seq`, `checkpoint`,
 *   `run`), the run queue (`active`, `tickets`), the last-used time (`touched`, or `was` after deletion), the last prune
 *   ID (`pruned`), the admission barriers and the latest revoked hint (`revoked`, see lua/due-hints.ts).
 * - `<prefix>:{t:<thread>}:data` (hash): commit metadata (`m:`), channel values (`v:`), checkpoint ID lookups (`n:`), task
 *   writes (`w:`), run records, the `tip` (lua/fast-path-thread-tip.ts) and messages (lua/messages.ts).
 * - `<prefix>:{t:<thread>}:order` (lexicographically sorted set): commit spans (`c`), the run queue (`q`), runs (`r`),
 *   task writes (`w`), and unconsumed (`m`) and consumed (`k`) messages.
 * - `<prefix>:{index}:…`: the run and thread indexes. Entries are hints, written before the data that they point to.
 * - `<prefix>:{members}:…`, `<prefix>:{documents}:…` and `<prefix>:{meta}`: heartbeats, documents and the store's identity.
 */
export interface RedisKeys {
  thread(threadId: string): readonly string[];
  /** The keys for all runs, live runs, pending admissions, threads, their last-used times, two for runs in lines and three for due times. */
  readonly index: readonly string[];
  readonly members: readonly string[];
  /** The hash of documents and the sorted set of their keys. */
  readonly documents: readonly string[];
  readonly meta: readonly string[];
}

export function makeKeys(prefix: string): RedisKeys {
  const under = (tag: string, ...names: string[]) => names.map((name) => `${prefix}:{${tag}}:${name}`);
  return {
    thread(threadId) {
      const tagged = `${prefix}:{t:${tagOf(threadId)}}:`;
      return [`${tagged}head`, `${tagged}data`, `${tagged}order`];
    },
    index: under("index", "runs", "live", "open", "threads", "touched", "inline", "relisted", "due", "hints", "repair"),
    members: under("members", "beats", "turns"),
    documents: under("documents", "values", "order"),
    meta: [`${prefix}:{meta}`],
  };
}

/** Escapes `}`, which would end the hash tag early. */
function tagOf(threadId: string): string {
  if (!/[%}]/.test(threadId)) return threadId;
  return threadId.replaceAll("%", "%25").replaceAll("}", "%7D");
}
