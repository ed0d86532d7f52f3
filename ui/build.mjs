// Builds dist/ from src/. The same sources give the same bytes: no hashes, no time stamps.
import { mkdir, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { fileURLToPath } from 'node:url';
import path from 'node:path';
import { build } from 'esbuild';

const ROOT = path.dirname(fileURLToPath(import.meta.url));
const DIST = path.join(ROOT, 'dist');

const OPTIONS = {
  absWorkingDir: ROOT,
  outdir: 'dist',
  bundle: true,
  minify: true,
  metafile: true,
  write: false,
  target: ['es2022'],
  jsx: 'automatic',
  jsxImportSource: 'preact',
  charset: 'utf8',
  legalComments: 'none',
  banner: { js: '/*! granary, Apache-2.0; bundled libraries: LICENSES.txt */' },
  logLevel: 'warning',
};

/** The packages whose code is in the bundle, by what the bundler really took. */
function bundledPackages(results) {
  const names = new Set();
  for (const input of results.flatMap(({ metafile }) => Object.keys(metafile.inputs))) {
    const match = /node_modules\/((?:@[^/]+\/)?[^/]+)\//.exec(input);
    if (match) names.add(match[1]);
  }
  return [...names].sort();
}

/** Name, version and licence text of every bundled package, as its licence asks for. */
async function licences(names) {
  const parts = ['The web page of granary contains code of these libraries.\n'];
  for (const name of names) {
    const folder = path.join(ROOT, 'node_modules', name);
    const manifest = JSON.parse(await readFile(path.join(folder, 'package.json'), 'utf8'));
    const file = (await readdir(folder)).find((file) => file.startsWith('LICENSE'));
    const text = (await readFile(path.join(folder, file), 'utf8')).trim();
    parts.push(`${'='.repeat(72)}\n${name} ${manifest.version} (${manifest.license})\n\n${text}\n`);
  }
  return parts.join('\n').replaceAll('\r\n', '\n');
}

/** Leaves unchanged files alone, because cargo compiles the node again after each write. */
async function replaceDist(files) {
  await mkdir(DIST, { recursive: true });
  for (const name of await readdir(DIST)) {
    if (!files.has(name)) await rm(path.join(DIST, name), { recursive: true });
  }
  for (const [name, contents] of files) {
    const file = path.join(DIST, name);
    const old = await readFile(file).catch(() => null);
    if (!old?.equals(contents)) await writeFile(file, contents);
  }
}

const results = await Promise.all([
  // A classic script, because it sets the theme before the first paint.
  build({ ...OPTIONS, entryPoints: { app: 'src/main.tsx' }, format: 'iife' }),
  build({ ...OPTIONS, entryPoints: { editor: 'src/codemirror.ts' }, format: 'esm' }),
]);
const built = results.flatMap(({ outputFiles }) => outputFiles);
const files = new Map(built.map((file) => [path.basename(file.path), file.contents]));
for (const name of ['index.html', 'favicon.svg']) {
  files.set(name, await readFile(path.join(ROOT, 'src', name)));
}
files.set('LICENSES.txt', new TextEncoder().encode(await licences(bundledPackages(results))));
await replaceDist(files);
