// Remote control for Playwright: reads a function body per JSON line and writes its result as one line.

import {createRequire} from "node:module";
import {createInterface} from "node:readline";

const {chromium} = createRequire(import.meta.url)("../../node_modules/playwright-core");
const AsyncFunction = (async () => {}).constructor;

const browser = await chromium.launch({
  executablePath: process.argv[2],
  args: ["--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync", "--no-first-run"],
});
const context = await browser.newContext();
const page = await context.newPage();
const errors = [];
page.on("pageerror", (error) => errors.push(String(error)));
page.on("console", (message) => {
  if (message.type() === "error" && !message.text().includes("Failed to load resource")) errors.push(message.text());
});
context.setDefaultTimeout(60000);

for await (const line of createInterface({input: process.stdin})) {
  const {code, value} = JSON.parse(line);
  let reply;
  try {
    reply = {result: await new AsyncFunction("page", "context", "errors", "value", code)(page, context, errors, value)};
  } catch (error) {
    reply = {error: String(error)};
  }
  process.stdout.write(`${JSON.stringify(reply)}\n`);
}
await browser.close();
