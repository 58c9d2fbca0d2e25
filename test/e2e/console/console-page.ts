import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { root } from "../../../scripts/command.ts";
import type { Page } from "../../support/browser.ts";

const findViolations = `axe.run({ resultTypes: ["violations"] }).then(({ violations }) => violations
  .filter(({ impact }) => impact === "serious" || impact === "critical")
  .map(({ id, nodes }) => id + ": " + nodes[0].html))`;

/** Finds the page or a part of a header that is wider than its box, and so scrolls sideways or covers its neighbor. */
const findOverflows = `[...document.querySelectorAll("html, header, header > *")]
  .filter((element) => element.scrollWidth > element.clientWidth + 1)
  .map((element) => element.outerHTML.slice(0, 100))`;

export const desktop = { width: 1440, height: 900 };
const phone = { width: 390, height: 844 };

/** Operates the console by the names that a user sees. */
export class ConsolePage {
  readonly page: Page;
  readonly requests: string[] = [];
  /** Uncaught errors and violations of the content security policy. */
  readonly errors: string[] = [];
  readonly #url: string;

  constructor(page: Page, url: string) {
    this.page = page;
    this.#url = url;
    page.on("request", (request) => this.requests.push(request.url()));
    page.on("pageerror", ({ message }) => this.errors.push(message));
    page.on(
      "console",
      (message) => message.text().includes("Content Security Policy") && this.errors.push(message.text()),
    );
  }

  async open(route: string): Promise<void> {
    await this.page.goto(`${this.#url}#/${route}`);
  }

  async signIn(token: string): Promise<void> {
    await this.page.fill("[name=token]", token);
    await this.press("Sign in");
    await this.see("Sign out");
  }

  async fill(fields: object): Promise<void> {
    for (const [name, text] of Object.entries(fields)) await this.page.fill(`[name=${name}]`, text);
  }

  async press(...buttons: string[]): Promise<void> {
    const reachable = "dialog[open], body:not(:has(dialog[open]))";
    for (const name of buttons) await this.page.click(`${reachable} >> role=button[name="${name}"]`);
  }

  async see(text: string, within = "body"): Promise<void> {
    await this.page.waitForSelector(`${within}:has-text(${JSON.stringify(text)})`);
  }

  /** Lets the next call of this method reach the server, and then fails it in the page. */
  async loseResponse(method: string): Promise<void> {
    await this.#wrapNextCall(method, 'await send(url, init); throw new TypeError("Failed to fetch");');
  }

  /** Delays the next call of this method until the returned function is called. */
  async holdRequest(method: string): Promise<() => Promise<void>> {
    await this.page.evaluate("globalThis.held = Promise.withResolvers()");
    await this.#wrapNextCall(method, "await held.promise; return send(url, init);");
    return () => this.page.evaluate("held.resolve()");
  }

  async #wrapNextCall(method: string, body: string): Promise<void> {
    await this.page.evaluate(`{
      const send = fetch;
      globalThis.fetch = async (url, init) => {
        if (!String(url).endsWith("/${method}")) return send(url, init);
        globalThis.fetch = send;
        ${body}
      };
      undefined;
    }`);
  }

  count(selector: string): Promise<number> {
    return this.page.evaluate(`document.querySelectorAll(${JSON.stringify(selector)}).length`);
  }

  /** Runs axe and checks the layout on a phone. Also saves screenshots if AGENTMATIC_TEST_SCREENSHOTS names a folder. */
  async audit(name: string): Promise<void> {
    await this.page.waitForSelector("main:not(:has(.skeleton))");
    if (await this.page.evaluate("typeof axe === 'undefined'")) {
      await this.page.evaluate(readFileSync(join(root, "console/node_modules/axe-core/axe.min.js"), "utf8"));
    }
    expect.soft(await this.page.evaluate(findViolations), name).toEqual([]);
    const folder = process.env.AGENTMATIC_TEST_SCREENSHOTS;
    if (folder) await this.page.screenshot({ path: join(folder, `${name}.png`) });
    await this.page.setViewportSize(phone);
    expect.soft(await this.page.evaluate(findOverflows), name).toEqual([]);
    if (folder) await this.page.screenshot({ path: join(folder, `${name}-phone.png`), fullPage: true });
    await this.page.setViewportSize(desktop);
  }
}
