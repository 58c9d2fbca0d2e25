/** Served by the workers of pinned-worker.test.ts. */
import process from "node:process";
import { entrypoint } from "../../../../src/mod.ts";

const post = (url: string) => fetch(url, { method: "POST", body: "secret" }).then(({ status }) => status);

// Stands for a library that sends from outside any run.
if (process.env.BACKGROUND_URL) await post(process.env.BACKGROUND_URL).catch(() => {});

export const send = entrypoint("send", async (url: string) => ({ status: await post(url), pid: process.pid }));
