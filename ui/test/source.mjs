// Loads a module of the page that needs no browser.
import { build } from 'esbuild';

export async function load(name) {
  const entryPoints = [new URL(`../src/${name}.ts`, import.meta.url).pathname];
  const { outputFiles } = await build({ entryPoints, bundle: true, write: false, format: 'esm' });
  const code = Buffer.from(outputFiles[0].contents).toString('base64');
  return import(`data:text/javascript;base64,${code}`);
}
