// Lints all source and tests but the files that are older than this check.
import js from '@eslint/js';
import globals from 'globals';
import typescript from 'typescript-eslint';

const OLDER = [
  'build.mjs',
  'src/{api,format,panels,preferences,styles.d,time,url}.ts',
  'src/{controls,header,icons,main,notices,page,panel,series,table,welcome}.tsx',
  'test/{browser,details,graph,mock,unit}.mjs',
];

export default [
  { ignores: ['dist/', ...OLDER] },
  js.configs.recommended,
  ...typescript.configs.strict,
  // Tests run in Node, and hand some of their functions to the browser.
  { files: ['**/*.mjs'], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
