// Builds dist/ from src/. The same sources give the same bytes: no hashes, no time stamps.
import { copyFile, mkdir, readFile, rm, writeFile } from 'node:fs/promises';
import { fileURLToPath } from 'node:url';
import path from 'node:path';
import { build } from 'esbuild';
import { minify } from 'terser';

const ROOT = path.dirname(fileURLToPath(import.meta.url));
const DIST = path.join(ROOT, 'dist');

/** uPlot exports these as properties, which the bundler cannot drop. The page draws only lines. */
const UNUSED_OF_UPLOT = [
  'uPlot.join = join;',
  '(paths.stepped = stepped);',
  '(paths.bars    = bars);',
  '(paths.spline  = monotoneCubic);',
];

async function loadSmallerUplot(file) {
  let contents = await readFile(file.path, 'utf8');
  for (const line of UNUSED_OF_UPLOT) {
    if (!contents.includes(line)) throw new Error(`uPlot has no line ${line}`);
    contents = contents.replace(line, '');
  }
  return { contents };
}

const result = await build({
  absWorkingDir: ROOT,
  entryPoints: { app: 'src/main.tsx' },
  outdir: 'dist',
  write: false,
  bundle: true,
  minify: true,
  metafile: true,
  format: 'iife',
  target: ['es2022'],
  jsx: 'automatic',
  jsxImportSource: 'preact',
  charset: 'utf8',
  legalComments: 'none',
  banner: { js: '/*! granary, Apache-2.0; bundled libraries: LICENSES.txt */' },
  logLevel: 'warning',
  plugins: [
    {
      name: 'smaller-uplot',
      setup: (bundler) => bundler.onLoad({ filter: /uPlot\.esm\.js$/ }, loadSmallerUplot),
    },
  ],
});

/** The packages whose code is in the bundle, by what the bundler really took. */
function bundledPackages(metafile) {
  const names = new Set();
  for (const input of Object.keys(metafile.inputs)) {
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
    const text = (await readFile(path.join(folder, 'LICENSE'), 'utf8')).trim();
    parts.push(`${'='.repeat(72)}\n${name} ${manifest.version} (${manifest.license})\n\n${text}\n`);
  }
  return parts.join('\n').replaceAll('\r\n', '\n');
}

await rm(DIST, { recursive: true, force: true });
await mkdir(DIST, { recursive: true });
for (const file of result.outputFiles) {
  // Terser's names compress better than those of esbuild, and the page has a budget.
  const isScript = file.path.endsWith('.js');
  const text = isScript ? (await minify(file.text, { compress: false })).code : file.text;
  await writeFile(file.path, text);
}
for (const name of ['index.html', 'favicon.svg']) {
  await copyFile(path.join(ROOT, 'src', name), path.join(DIST, name));
}
await writeFile(path.join(DIST, 'LICENSES.txt'), await licences(bundledPackages(result.metafile)));
