/** Ends a page of results by its size, so that runs with long errors or much metadata cannot exceed the limit of an RPC message. */

/** A character takes at most three bytes. */
export const maxPageChars = 5_000_000;

/** Returns a function that counts each result of one page, and says whether the page is then full. */
export function createPageBudget(): (result: unknown) => boolean {
  let chars = 0;
  return (result) => {
    chars += JSON.stringify(result).length;
    return chars >= maxPageChars;
  };
}
