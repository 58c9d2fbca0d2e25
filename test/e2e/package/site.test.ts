/** The built manual, in a browser. */
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { buildSite, serveSite } from "../../../scripts/site.ts";
import { openBrowser } from "../../support/browser.ts";
import { createProject } from "../../support/project.ts";

test("the site has a short sidebar, search, diagrams and the API, and loads nothing from another host", async () => {
  const folder = createProject({});
  expect(await buildSite(folder)).toMatchObject({ ok: true });
  const { url, server } = await serveSite(folder, 0);
  onTestFinished(() => void server.close().closeAllConnections());
  const browser = await openBrowser();
  onTestFinished(() => browser.close());
  const page = await browser.newPage({ viewport: { width: 1440, height: 900 } });
  const problems: string[] = [];
  page.on(
    "request",
    (request) => /^https?:/.test(request.url()) && !request.url().startsWith(url) && problems.push(request.url()),
  );
  page.on("pageerror", ({ message }) => problems.push(message));

  await page.goto(url);
  const shownPages = "[...document.querySelectorAll('.VPSidebar a')].filter((link) => link.checkVisibility()).length";
  expect(await page.evaluate(shownPages)).toSatisfy((count: number) => count >= 12 && count <= 18);

  await page.waitForSelector(".VPSwitchAppearance[title^=Switch]");
  await page.click(".DocSearch-Button");
  await page.fill("#localsearch-input", "continueAsNew");
  await page.click(".VPLocalSearchBox a.result[href*='waits.html#loop-for-months']");
  await page.waitForSelector("h2#loop-for-months");

  await page.goto(`${url}/concepts/architecture.html`);
  await page.waitForSelector(".diagram svg");

  await page.click(".VPNavBarMenu a[href$='api/index.html']");
  await page.click(".col-content a[href='modules/agentmatic.html']");
  await page.waitForSelector(".col-content details:has(h2:text-is('Functions')) a:text-is('workflow')");
  expect(problems).toEqual([]);
}, 900_000);

test("a dead link fails the build", async () => {
  const project = createProject({ "docs/README.md": "# Manual\n\nSee [this](missing.md).\n" });
  const { ok, output } = await buildSite(join(project, "dist"), { SITE_DOCS: join(project, "docs") });
  expect({ ok, output }).toEqual({ ok: false, output: expect.stringContaining("missing.md") });
}, 300_000);
