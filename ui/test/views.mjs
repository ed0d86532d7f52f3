// Steps that the tests of the views share.
import assert from 'node:assert/strict';
import path from 'node:path';

export const VIEWS = ['cluster', 'tenants', 'queries', 'cardinality', 'blocks'];

/** If the page took this for markup, it would have an image and throw. */
export const MARKUP = '<img src=x onerror=stumble()>';

/** Waits until the view has the answer for its address, and returns its text. */
export async function shown(page) {
  await page.locator('.view[aria-busy=false]').waitFor();
  assert.equal(await page.locator('img').count(), 0, 'text became markup');
  return page.locator('.view').innerText();
}

/** Opens a view and returns its text. */
export async function open(page, address) {
  await page.goto(address);
  return shown(page);
}

/** Clicks a link to a view and returns the text of that view. */
export async function follow(page, link, options) {
  const before = page.url();
  await link.click(options);
  await page.waitForURL((url) => url.href !== before);
  return shown(page);
}

/** The headline figures by their names. */
export async function tiles(page) {
  const pairs = await page
    .locator('.tile')
    .evaluateAll((all) =>
      all.map((tile) => [...tile.querySelectorAll('dt, b')].map((part) => part.innerText)),
    );
  return Object.fromEntries(pairs);
}

/** The tenants of a list, from the top. */
export function tenantNames(page) {
  return page.locator('a.tenant').allInnerTexts();
}

/** Checks that the view fits a phone. With SCREENSHOTS it saves it light, dark and narrow. */
export async function look(page, name) {
  const save = async (how) => {
    if (!process.env.SCREENSHOTS) return;
    await page.screenshot({
      path: path.join(process.env.SCREENSHOTS, `${name}-${how}.png`),
      fullPage: true,
      animations: 'disabled',
    });
  };
  await save('light');
  if (process.env.SCREENSHOTS) {
    await page.emulateMedia({ colorScheme: 'dark' });
    await page.locator('[data-theme=dark]').waitFor();
    await save('dark');
    await page.emulateMedia({ colorScheme: 'light' });
    await page.locator('[data-theme=light]').waitFor();
  }
  const before = page.viewportSize();
  await page.setViewportSize({ width: 390, height: 800 });
  const wide = await page.evaluate(() => document.documentElement.scrollWidth);
  await save('phone');
  assert.ok(wide <= 390, `${name} is ${wide} pixels wide on a phone`);
  await page.setViewportSize(before);
}
