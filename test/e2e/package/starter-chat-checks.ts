/** What every starter's chat page must do, whichever client it uses. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import type { BrowserContext, openBrowser } from "../../support/browser.ts";
import type { Child } from "../../support/process.ts";
import { ConsolePage, desktop } from "../console/console-page.ts";
import { expectToFitWindow } from "./starter-project.ts";

const phone = { width: 320, height: 568 };
const scriptedCases = `
    const said = JSON.stringify(last);
    if (/Order 4 is/.test(said)) return Array.from({ length: 5000 }, (_, line) => "Line " + line).join("\\n");
    if (/Order 5 is/.test(said) && attempts++ === 0) return new Error("The model's secret");`;

/** Order 3 never finishes, order 4 gets an answer of several minutes, and the first answer about order 5 fails. */
export function addScriptedCases(cwd: string): void {
  const edit = (name: string, change: (text: string) => string) =>
    writeFileSync(join(cwd, name), change(readFileSync(join(cwd, name), "utf8")));
  edit("src/agent.ts", (text) => text.replace("setTimeout(", 'setTimeout(order === "3" ? 600_000 : '));
  edit(
    "src/model.ts",
    (text) => `let attempts = 0;\n${text.replace(/const last = .*/, (line) => line + scriptedCases)}`,
  );
}

interface Site {
  readonly browser: Awaited<ReturnType<typeof openBrowser>>;
  readonly url: string;
  /** The process that makes the refunds, in a project with `addScriptedCases`. */
  readonly executor: Child;
  /** Starts the names of screenshots. */
  readonly name: string;
}

export async function expectTruthfulChat(site: Site): Promise<void> {
  for (const check of [checkIdentities, checkStop, checkUnsent, checkLostResponses, checkLongAnswer, checkFailures]) {
    const context = await site.browser.newContext({ viewport: phone });
    const tab = await Tab.open(site, context);
    await check(tab, site, context).catch(async (cause: unknown) => {
      throw new Error(`${check.name} failed on this page:\n${await tab.page.innerText("body")}`, { cause });
    });
    expect(tab.errors).toEqual([]);
    await context.close();
  }
}

class Tab extends ConsolePage {
  static async open({ url }: Site, context: BrowserContext, address = url): Promise<Tab> {
    const tab = new Tab(await context.newPage(), url);
    await tab.page.goto(address);
    return tab;
  }

  async say(text: string): Promise<void> {
    await this.page.fill("input", text);
    await this.press("Send");
  }

  texts(selector: string): Promise<string[]> {
    return this.page.evaluate(
      `[...document.querySelectorAll(${JSON.stringify(selector)})].map((each) => each.textContent)`,
    );
  }

  async expectTexts(selector: string, expected: readonly string[]): Promise<void> {
    await expect.poll(() => this.texts(selector), { timeout: 30_000 }).toEqual(expected);
  }

  async expectLayout(name: string): Promise<void> {
    await this.page.setViewportSize(desktop);
    await expectToFitWindow(this.page, name);
    await this.page.setViewportSize(phone);
    await expectToFitWindow(this.page, `${name}-phone`);
  }
}

function countRefunds({ executor }: Site, order: number): number {
  return executor.output.split(`Refunding order ${order} `).length - 1;
}

async function checkIdentities(first: Tab, site: Site, context: BrowserContext): Promise<void> {
  await first.press("Remember that I prefer email");
  await first.see("I will remember that.", ".assistant");
  await first.say("Refund order 1");
  await first.see("Needs approval", ".tool");

  const second = await Tab.open(site, context);
  await second.press("What do you know about me?");
  await second.expectTexts(".assistant", ["You told me: I prefer email"]);
  expect(await second.texts(".user")).toEqual(["What do you know about me?"]);

  const otherBrowser = await site.browser.newContext({ viewport: phone });
  const stranger = await Tab.open(site, otherBrowser, first.page.url());
  await stranger.press("What do you know about me?");
  await stranger.expectTexts(".assistant", ["I know nothing about you yet."]);
  expect(await stranger.texts(".user")).toEqual(["What do you know about me?"]);
  await otherBrowser.close();

  expect(await first.page.evaluate("document.cookie")).toBe("");
  await first.page.reload();
  await first.expectTexts(".badge", ["Done", "Needs approval"]);
}

async function checkStop(tab: Tab, site: Site): Promise<void> {
  await tab.say("Refund order 2");
  await tab.see("Needs approval", ".tool");
  await tab.press("Stop");
  await tab.expectTexts(".badge", ["Not run"]);
  await tab.say("Refund order 3");
  await tab.press("Approve");
  await site.executor.line(/Refunding order 3 /);
  await tab.press("Stop");
  await tab.expectTexts(".badge", ["Not run", "May have taken effect"]);
  await tab.expectLayout(`${site.name}-stopped`);
  await tab.page.reload();
  await tab.expectTexts(".badge", ["Not run", "May have taken effect"]);
  expect(countRefunds(site, 2)).toBe(0);
}

async function checkUnsent(tab: Tab, site: Site, context: BrowserContext): Promise<void> {
  await tab.say("Refund order 6");
  await tab.see("Needs approval", ".tool");
  await context.setOffline(true);
  await tab.press("Approve");
  await tab.expectTexts(".badge", ["Approval not sent"]);
  await tab.see("Reconnecting", "output");
  for (const text of ["Hello", "Anyone?"]) await tab.say(text);
  await tab.expectTexts(".unsent", ["Hello", "Anyone?"]);
  await tab.expectLayout(`${site.name}-unsent`);

  await context.setOffline(false);
  await tab.expectTexts("output", [""]);
  expect([await tab.texts(".badge"), await tab.texts(".unsent")]).toEqual([
    ["Approval not sent"],
    ["Hello", "Anyone?"],
  ]);
  const answers = [
    "Order 6 is refunded.",
    "Which order number should I refund?",
    "Which order number should I refund?",
  ];
  for (const count of [1, 2, 3]) {
    await tab.page.click('role=button[name="Resend"] >> nth=0');
    await tab.expectTexts("main[aria-busy=false] .assistant", answers.slice(0, count));
  }
  await tab.page.reload();
  await tab.expectTexts(".user", ["Refund order 6", "Hello", "Anyone?"]);
  expect(countRefunds(site, 6)).toBe(1);
}

/** Posts arrive, but no response does. The page cannot know that, and its user resends. */
async function checkLostResponses(tab: Tab, site: Site, context: BrowserContext): Promise<void> {
  let losesResponses = false;
  await tab.page.waitForSelector("input");
  await tab.say("Hello");
  await tab.see("Which order number", "main[aria-busy=false]");
  await context.route("**/api/chat**", async (route) => {
    if (!losesResponses) return await route.continue();
    if (route.request().method() === "POST") await route.fetch();
    await route.abort();
  });
  for (const act of [() => tab.say("Refund order 8"), () => tab.press("Approve")]) {
    losesResponses = true;
    await act();
    await tab.press("Resend");
    await tab.page.waitForSelector('role=button[name="Resend"]');
    losesResponses = false;
    await tab.page.evaluate(
      "document.querySelector('main button')?.textContent === 'Resend' && document.querySelector('main button').click()",
    );
    await tab.page.waitForSelector("main:has(.badge.waiting, .badge.done):not(:has(.unsent, .sending))");
  }
  await tab.expectTexts(".assistant", ["Which order number should I refund?", "Order 8 is refunded."]);
  expect([await tab.texts(".user"), countRefunds(site, 8)]).toEqual([["Hello", "Refund order 8"], 1]);
}

async function checkLongAnswer(tab: Tab, site: Site): Promise<void> {
  const countLines = async () => (await tab.texts(".assistant")).join().split("\n").length;
  const waitForMoreLines = async (added: number) => {
    const expected = (await countLines()) + added;
    await expect.poll(countLines, { timeout: 30_000 }).toBeGreaterThan(expected);
  };
  const measure = (expression: string) =>
    tab.page.evaluate<number>(`((list) => ${expression})(document.querySelector("main"))`);
  const hiddenBelow = () => measure("list.scrollHeight - list.scrollTop - list.clientHeight");
  await tab.say("Refund order 4");
  await tab.press("Approve");
  await waitForMoreLines(30);
  expect(await hiddenBelow()).toBeLessThan(8);

  await tab.page.reload();
  await tab.see("Line 0 Line 1 ", ".assistant");
  await waitForMoreLines(5);
  expect(await hiddenBelow()).toBeLessThan(8);
  await tab.expectLayout(`${site.name}-long`);
  await measure("list.scrollTop = 0");
  await waitForMoreLines(5);
  expect(await measure("list.scrollTop")).toBe(0);

  await tab.press("Stop");
  await tab.expectTexts("main[aria-busy=false] dd", ["4", "Order 4 is refunded."]);
  await tab.page.reload();
  await tab.expectTexts(".badge", ["Done"]);
}

async function checkFailures(tab: Tab, site: Site, context: BrowserContext): Promise<void> {
  await tab.say("Refund order 5");
  await tab.press("Approve");
  await tab.see("could not finish its answer", ".problem");
  await tab.page.reload();
  await tab.see("could not finish its answer", ".problem");
  expect(await tab.page.innerText("body")).not.toContain("secret");
  await tab.expectLayout(`${site.name}-failed`);
  await tab.press("Try again");
  await tab.expectTexts("main[aria-busy=false] :is(.assistant, .problem)", ["Order 5 is refunded."]);
  expect(countRefunds(site, 5)).toBe(1);

  // A second tab on the same chat rejects a refund that the first has approved meanwhile.
  await tab.say("Refund order 9");
  await tab.see("Needs approval", ".tool");
  const late = await Tab.open(site, context, tab.page.url());
  await late.see("Needs approval", ".tool");
  const approved = Promise.withResolvers<void>();
  await late.page.route("**/api/chat", (route) => approved.promise.then(() => route.continue()));
  await late.press("Reject");
  await late.expectTexts(".badge", ["Done", "Sending…"]);
  await tab.press("Approve");
  await tab.see("Order 9 is refunded.", "main[aria-busy=false] .assistant");
  approved.resolve();
  await late.expectTexts(".badge", ["Done", "Done"]);
  await expect
    .poll(() => late.texts("output"), { timeout: 30_000 })
    .toEqual([expect.stringMatching(/^This chat has no pending/)]);
}
