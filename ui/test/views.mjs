// Steps that the tests of the views share.
import assert from 'node:assert/strict';
import path from 'node:path';
import axe from 'axe-core';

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

/** With FRESH_PAGE, shows dist/ in place of the page in the program, which saves a build. */
export async function useFreshPage(page) {
  if (!process.env.FRESH_PAGE) return;
  await page.route(/\/assets\/\w+\.(js|css)$/, (route) => {
    const name = route.request().url().split('/').at(-1);
    return route.fulfill({ path: new URL(`../dist/${name}`, import.meta.url).pathname });
  });
}

/** Fails on serious or critical findings of axe-core, in light and in dark mode. */
export async function checkAccess(page, name) {
  if (!(await page.evaluate(() => 'axe' in window))) await page.evaluate(axe.source);
  for (const colorScheme of ['dark', 'light']) {
    await page.emulateMedia({ colorScheme, reducedMotion: 'reduce' });
    await page.locator(`[data-theme=${colorScheme}]`).waitFor();
    const { violations } = await page.evaluate(() =>
      window.axe.run({ resultTypes: ['violations'] }),
    );
    const serious = violations.filter(({ impact }) => ['serious', 'critical'].includes(impact));
    const found = serious.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html}`));
    assert.deepEqual(found, [], `${name} in ${colorScheme} mode`);
  }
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
  // A graph follows the new width a few frames later.
  const fits = () => document.documentElement.scrollWidth <= 390;
  await page.waitForFunction(fits).catch(() => assert.fail(`${name} is too wide for a phone`));
  await save('phone');
  await page.setViewportSize(before);
}
