// Runs cases in turn on one page, which a mock serves.
import { needChromium, withPage } from './browser.mjs';
import { startMock } from './mock.mjs';

/** `cases` has a function of page and mock for each name. */
export async function runOnMock(prefix, routes, cases) {
  needChromium();
  const mock = await startMock(prefix);
  mock.routes = routes;
  try {
    await withPage(mock.base, { colorScheme: 'light' }, async (page) => {
      for (const [name, steps] of Object.entries(cases)) {
        await steps(page, mock);
        console.log(`ok: ${name}`);
      }
    });
  } finally {
    await mock.stop();
  }
}
