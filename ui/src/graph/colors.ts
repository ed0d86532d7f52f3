/** The colors of lines and heatmaps. A canvas cannot use those of the style sheet. */

const LIGHT = [
  '#2f6fb7',
  '#c2571a',
  '#2e8b57',
  '#a23b72',
  '#8a6d00',
  '#0f8b8d',
  '#7a4fc0',
  '#c0392b',
  '#5b7f1e',
  '#4a5a9e',
  '#b04a98',
  '#6d5c4d',
];
const DARK = [
  '#6cb0f5',
  '#f2994f',
  '#5fce8f',
  '#e57fb5',
  '#e2c044',
  '#4fd0cf',
  '#b497f5',
  '#f3786b',
  '#a9d157',
  '#93a4f0',
  '#e08ed2',
  '#c8ae93',
];

/** The color of a line. */
export function lineColor(index: number, dark: boolean): string {
  const palette = dark ? DARK : LIGHT;
  return palette[index % palette.length] ?? '#808080';
}

/** From few to many observations. Many stand out most against the background. */
export function heatColors(dark: boolean): string[] {
  return dark
    ? ['#252b45', '#5b3a8c', '#b8457a', '#f08a4b', '#fbe9a0']
    : ['#fdf3d7', '#f6bd60', '#e06a4f', '#99306f', '#35195c'];
}
