/** The Flags view: the settings in effect on the node that serves the page. */

import { getJson } from '../api';
import { Notice } from '../notices';
import { param } from './address';
import { roundedSize } from './figures';
import { Frame, Grid, Search } from './parts';
import { usePoll } from './poll';

/** Flags change only with a restart. */
const EVERY_MS = 60_000;

type Response = { data: Record<string, string> };

/** The flags that match the search. */
export function Flags() {
  const poll = usePoll('api/v1/status/flags', EVERY_MS, getJson<Response>);
  return (
    <Frame title="Flags" poll={poll} controls={<Search label="Search flags" />} body={table} />
  );
}

function valueOf(name: string, value: string) {
  if (value === '') return <span class="faint">not set</span>;
  const rounded = roundedSize(name, value);
  if (!rounded) return value;
  return (
    <>
      {rounded} <span class="faint">({value})</span>
    </>
  );
}

function table({ data }: Response) {
  const all = Object.entries(data).map(([name, value]): [string, string] => [`--${name}`, value]);
  if (all.length === 0) {
    return (
      <Notice kind="info" title="Flags are not shown">
        <p>Only administrators and users who may read all tenants can see them.</p>
      </Notice>
    );
  }
  const search = param('search').trim().toLowerCase();
  const found = all.filter((pair) => pair.join('=').toLowerCase().includes(search)).sort();
  return (
    <section class="panel flags" aria-label="Flags">
      <Grid headings={['Flag', `Value on ${data['node.name'] ?? 'this node'}`]}>
        <tbody>
          {found.map(([name, value]) => (
            <tr key={name}>
              <td>{name}</td>
              <td>{valueOf(name, value)}</td>
            </tr>
          ))}
        </tbody>
      </Grid>
      {found.length === 0 && <p class="nothing">No flag matches the search.</p>}
    </section>
  );
}
