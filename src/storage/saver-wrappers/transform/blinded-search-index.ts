import { compareCodePoints } from "../../checkpoint/code-point-order.ts";
import {
  mergeHits,
  type SearchHit,
  type SearchIndex,
  type SearchQuery,
  type ThreadFilter,
  type ThreadLister,
} from "../../checkpoint/search-index-interface.ts";

/** Returns the terms as stored under each encryption key, the current key first. */
export type BlindTerms = (terms: readonly string[]) => Promise<readonly (readonly string[])[]>;

type CountRuns = NonNullable<SearchIndex["countRuns"]>;

/**
 * Searches an encrypted store, whose metadata terms are keyed hashes. It has no vector search, because an embedding
 * reveals much of its text and cannot be compared once encrypted.
 */
export function blindedSearchIndex(index: SearchIndex, blind: BlindTerms): SearchIndex {
  const underEachKey =
    <Status, Hit extends SearchHit>(search: (query: SearchQuery<Status>) => Promise<readonly Hit[]>) =>
    async (query: SearchQuery<Status>) => {
      const { terms, runTerm } = query;
      if (terms.length === 0 && runTerm === undefined) return await search(query);
      const pages = (await blind(runTerm === undefined ? terms : [...terms, runTerm])).map((blinded) =>
        search({ ...query, terms: blinded.slice(0, terms.length), runTerm: blinded[terms.length] }),
      );
      if (query.afterId === undefined) return await mergeHits(pages, query.limit);
      const hits = (await Promise.all(pages)).flat();
      return hits.sort((a, b) => compareCodePoints(a.id, b.id)).slice(0, query.limit);
    };
  return {
    runs: underEachKey((query) => index.runs(query)),
    threads: underEachKey((query) => index.threads(query)),
    countRuns: index.countRuns && blindedCounter(index.countRuns.bind(index), blind),
    countQueued: index.countQueued?.bind(index),
    lister: index.lister && blindedLister(index.lister, blind),
  };
}

function blindedCounter(countRuns: CountRuns, blind: BlindTerms): CountRuns {
  return async (query) => {
    if (query.runTerm === undefined) return await countRuns(query);
    const parts = await Promise.all(
      (await blind([query.runTerm])).map(([runTerm]) => countRuns({ ...query, runTerm })),
    );
    return {
      groups: parts.flatMap(({ groups }) => groups),
      unsettledIds: parts.flatMap(({ unsettledIds }) => unsettledIds),
      failedIds: parts.flatMap(({ failedIds }) => failedIds),
      unfinishedIds: parts.flatMap(({ unfinishedIds }) => unfinishedIds),
      isPartial: parts.some(({ isPartial }) => isPartial),
    };
  };
}

function blindedLister(lister: ThreadLister, blind: BlindTerms): ThreadLister {
  const blindFilter = async (filter: ThreadFilter): Promise<ThreadFilter> => ({
    ...filter,
    termSets: (await Promise.all(filter.termSets.map(blind))).flat(),
    excludedTerms: (await blind(filter.excludedTerms)).flat(),
  });
  return {
    list: async (filter, range) => await lister.list(await blindFilter(filter), range),
    count: async (filter) => await lister.count(await blindFilter(filter)),
    outdated: (after, limit) => lister.outdated(after, limit),
  };
}
