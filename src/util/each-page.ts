/** Reads the page after an item, or the first page. */
export type ReadPage<T> = (last: T | undefined) => Promise<readonly T[]>;

/** Only an empty page ends the listing, because a store may shorten a page of large items. */
export async function* eachPage<T>(readPage: ReadPage<T>): AsyncGenerator<readonly T[], void> {
  for (let page = await readPage(undefined); page.length > 0; page = await readPage(page.at(-1))) yield page;
}

export async function* eachItem<T>(readPage: ReadPage<T>): AsyncGenerator<T, void> {
  for await (const page of eachPage(readPage)) yield* page;
}
