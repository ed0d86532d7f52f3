/** The whole page: the header, and the view that the address names. */

import { LoginNotice } from './account';
import { Header } from './header';
import { PlusIcon } from './icons';
import { ClockNotice } from './notices';
import { PanelCard } from './panel';
import { addPanel, panels } from './panels';
import { PANELS_MAX } from './url';
import { Alerts } from './views/alerts';
import { Blocks } from './views/blocks';
import { Cardinality } from './views/cardinality';
import { Cluster } from './views/cluster';
import { Usage } from './views/costs';
import { Flags } from './views/flags';
import { Queries } from './views/queries';
import { Tenants } from './views/tenants';

const VIEWS = { Graph, Alerts, Cluster, Tenants, Queries, Cardinality, Usage, Blocks, Flags };
const NAMES = Object.keys(VIEWS) as (keyof typeof VIEWS)[];

/** Only the end of the path counts, since any prefix may stand before it. */
export const current =
  NAMES.find((name) => location.pathname.endsWith(`/${name.toLowerCase()}`)) ?? 'Graph';

/** Header and view. */
export function Page() {
  const View = VIEWS[current];
  return (
    <>
      <Header views={NAMES} current={current} />
      <LoginNotice />
      <View />
    </>
  );
}

function Graph() {
  return (
    <main>
      <h1 class="unseen">Query</h1>
      <ClockNotice />
      {panels.value.map((panel, index) => (
        <PanelCard key={panel.id} panel={panel} number={index + 1} />
      ))}
      {panels.value.length < PANELS_MAX && (
        <button type="button" class="quiet add" onClick={() => addPanel()}>
          <PlusIcon /> Add panel
        </button>
      )}
    </main>
  );
}
