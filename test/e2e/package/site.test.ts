/** The built manual, in a browser. */
import { globSync, readFileSync } from "node:fs";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { buildSite, serveSite } from "../../../scripts/site.ts";
import { openBrowser, type Page } from "../../support/browser.ts";
import { createProject } from "../../support/project.ts";

const cleanups = new AsyncDisposableStack();
const problems: string[] = [];
let folder: string;
let url: string;
let page: Page;

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), "agentmatic-site-"));
  cleanups.defer(() => rm(folder, { recursive: true }));
  expect(await buildSite(folder)).toMatchObject({ ok: true });
  const served = await serveSite(folder, 0);
  cleanups.defer(() => void served.server.close().closeAllConnections());
  url = served.url;
  const browser = await openBrowser();
  cleanups.defer(() => browser.close());
  page = await browser.newPage({ viewport: { width: 1440, height: 900 } });
  page.on(
    "request",
    (request) => /^https?:/.test(request.url()) && !request.url().startsWith(url) && problems.push(request.url()),
  );
  page.on("pageerror", ({ message }) => problems.push(message));
}, 900_000);

afterAll(async () => {
  await cleanups.disposeAsync();
  expect(problems, "Page errors, and requests to other hosts").toEqual([]);
});

test.each([
  ["retry", "guides/retries"],
  ["createApp", "backend/app"],
  ["cron", "guides/jobs"],
  ["approval", "guides/waits"],
  ["human in the loop", "guides/waits"],
  ["debounce", "guides/jobs"],
  ["encryption", "operations/security"],
  ["residency", "eu/residency"],
  ["GDPR", "operations/erasure"],
  ["GDPR", "eu/residency"],
  ["useChat", "backend/chat"],
  ["postgres", "operations/stores"],
  ["kubernetes", "deploy/containers"],
])("a search for %s has %s among its first three results", async (query, guide) => {
  await page.goto(url);
  await page.waitForSelector(".VPSwitchAppearance[title^=Switch]");
  // The search box would first show the results of the previous query, which it keeps in the session.
  await page.evaluate("sessionStorage.clear()");
  await page.click(".DocSearch-Button");
  await page.fill("#localsearch-input", query);
  await page.waitForSelector(".VPLocalSearchBox a.result");
  const paths = "[...document.querySelectorAll('.VPLocalSearchBox a.result')].slice(0, 3).map((link) => link.pathname)";
  expect(await page.evaluate(paths)).toContain(`/${guide}.html`);
});

test("the index leads into the tutorial, and a name in a guide to the API reference", async () => {
  await page.goto(url);
  await page.click(".pager-link.next");
  await page.waitForSelector(".vp-doc._start_tutorial");
  await page.goto(`${url}/guides/workflows.html`);
  await page.click(".vp-doc a:has(code:text-is('ctx.task'))");
  await page.waitForSelector(".tsd-page-title h1:has-text('NodeContext')");
});

test("an address works without its extension or its last slash", async () => {
  await page.goto(`${url}/start/tutorial`);
  await page.waitForSelector(".vp-doc._start_tutorial");
  await page.goto(`${url}/api`);
  expect(await page.evaluate("location.pathname")).toBe("/api/");
  await page.waitForSelector(".tsd-page-title");
});

test("an option's value does not link to the function of that name", async () => {
  await page.goto(`${url}/guides/jobs.html`);
  await page.waitForSelector("td > code:text-is('interrupt')");
});

test("every link in the manual leads to a page, and a wrong address to the 404 page", async () => {
  const links = globSync("**/*.html", { cwd: folder, exclude: ["api"] }).flatMap((file) =>
    [...readFileSync(join(folder, file), "utf8").matchAll(/<a [^>]*?href="(?!\w+:)([^"#]+)/g)].map(
      ([, href]) => new URL(href!, `${url}/${file}`).href,
    ),
  );
  expect(links).toContain(`${url}/repository/CHANGELOG.html`);
  for (const link of new Set(links)) expect((await fetch(link, { method: "HEAD" })).status, link).toBe(200);
  expect((await fetch(`${url}/guides/missing.html`)).status).toBe(404);
  await page.goto(`${url}/guides/missing.html`);
  await page.waitForSelector(".NotFound");
});

test("the architecture diagram fits a phone at its full size", async () => {
  await page.setViewportSize({ width: 390, height: 844 });
  await page.goto(`${url}/start/concepts.html`);
  await page.waitForSelector(".diagram svg");
  const widths = "((svg) => [svg.viewBox.baseVal.width, svg.getBoundingClientRect().width])";
  const [drawn, shown] = await page.evaluate<number[]>(`${widths}(document.querySelector('.diagram svg'))`);
  expect(shown).toBeCloseTo(drawn!, 0);
  expect(shown).toBeLessThan(390 - 40);
});

test("a dead link fails the build", async () => {
  const project = createProject({ "docs/README.md": "# Manual\n\nSee [this](missing.md).\n" });
  const { ok, output } = await buildSite(join(project, "dist"), { SITE_DOCS: join(project, "docs") });
  expect({ ok, output }).toEqual({ ok: false, output: expect.stringContaining("missing.md") });
}, 300_000);
