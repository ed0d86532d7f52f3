/** The view of nodes and hashrings. */

import { ApiError, getJson, nodeState, type NodeState } from '../api';
import { Notice } from '../notices';
import { href } from './address';
import { count, plural } from './figures';
import { differingFiles, progress, trouble } from './health';
import type { Endpoint, Ring, RingNode, Rings, Status } from './health';
import { Frame, Grid, Tile, when } from './parts';
import { type Poll, usePoll } from './poll';
import { ResourceCells, useResources } from './resources';

const REFRESH_MS = 3000;

/** Tenants that a hashring names; the view of tenants has all. */
const TENANTS_SHOWN = 12;

interface Whole {
  status: Status;
  rings: Rings;
  /** Blocks that wait for their upload, while a node flushes. */
  uploads?: number;
}

/** The node logs a missing permission, so the page asks only once. */
let isForbidden = false;

async function load(api: string, signal: AbortSignal): Promise<Whole | NodeState> {
  try {
    if (!isForbidden) return await loadWhole(api, signal);
  } catch (error) {
    if (!(error instanceof ApiError && error.kind === 'HTTP 403')) throw error;
    isForbidden = true;
  }
  return nodeState(signal).catch(() => {
    throw new ApiError('unreachable', 'The node did not respond. It may be down or restarting.');
  });
}

async function loadWhole(api: string, signal: AbortSignal): Promise<Whole> {
  const [status, rings] = await Promise.all([
    getJson<Status>(`${api}status`, signal),
    getJson<Rings>(`${api}ring`, signal),
  ]);
  const flushes = rings.hashrings.some((ring) => ring.nodes.some((node) => node.uploads));
  if (!flushes) return { status, rings };
  const uploads = await getJson<{ backlog: { uploads: number } }>(`${api}blocks?limit=1`, signal)
    .then((blocks) => blocks.backlog.uploads)
    .catch(() => undefined);
  return { status, rings, uploads };
}

/** The whole cluster, or for a tenant's user only whether writes work. */
export function Cluster() {
  return (
    <Frame
      title="Cluster"
      poll={usePoll('api/v1/granary/', REFRESH_MS, load)}
      body={(data) => (typeof data === 'string' ? <Writes state={data} /> : <All {...data} />)}
    />
  );
}

function Writes(props: { state: NodeState }) {
  const works = props.state === 'ready';
  const why =
    props.state === 'no writes'
      ? 'A hashring is not accepting writes. If it is yours, Prometheus gets 503 and retries.'
      : 'This node is not ready. Others may be.';
  return (
    <>
      <dl class="tiles">
        <Tile
          name="Writes"
          value={works ? 'accepted' : 'may be refused'}
          tone={works ? 'good' : 'bad'}
          note={works ? 'in all hashrings' : why}
        />
      </dl>
      <Notice kind="info" title="Your access is limited to your own tenants">
        Only operators see nodes and hashrings. Your limits and refusals are under{' '}
        <a href="tenants">Tenants</a>.
      </Notice>
    </>
  );
}

function All(props: Whole) {
  const { status, rings, uploads } = props;
  const { node, cluster, routes } = status;
  const knows = rings.lease_valid && cluster.lease_valid;
  const known = { status, knows, resources: useResources() };
  const inRings = new Set(rings.hashrings.flatMap((ring) => ring.nodes.map(({ id }) => id)));
  const others = cluster.members.filter(({ id }) => !inRings.has(id));
  return (
    <>
      {rings.has_left ? (
        <Notice kind="info" title={`${node.name} has left the cluster`}>
          It was drained, and you can stop it. Open another node.
        </Notice>
      ) : (
        !knows && (
          <Notice kind="error" title={`${node.name} does not know which nodes are live`}>
            It has no lease: it is cut off, or most voters are down. Another node may know more.
          </Notice>
        )
      )}
      {status.warnings?.map((text) => (
        <Notice key={text} kind="warning" title="Warning">
          <p>{text}</p>
        </Notice>
      ))}
      <Summary {...props} {...known} />
      {[
        !node.ready && [`${node.name} is not ready`, node.phase],
        routes?.waits && ['The hashrings file is not in effect yet', routes.waits],
        status.bucket?.error && ['The bucket cannot be listed', status.bucket.error],
        ...differingFiles(cluster.members).map(([kind, text]) => [
          `The ${kind} file differs`,
          text,
        ]),
      ].map(
        (notice) =>
          notice && (
            <Notice kind="warning" title={notice[0] ?? ''}>
              {notice[1]}
            </Notice>
          ),
      )}
      {uploads !== undefined && (
        <Notice kind="info" title="Nodes are uploading their data">
          <a href="blocks">{plural(uploads, 'block')}</a> left to upload.
        </Notice>
      )}
      {[...rings.hashrings]
        .sort((a, b) => trouble(b) - trouble(a))
        .map((ring) => (
          <Hashring key={ring.name} ring={ring} {...known} />
        ))}
      {others.length > 0 && (
        <section class="panel">
          <h2>Nodes without a hashring</h2>
          <Nodes nodes={others} {...known} />
        </section>
      )}
      {status.endpoints?.length ? <Endpoints endpoints={status.endpoints} /> : null}
      <p class="faint">
        Served by {node.name}, granary {node.version}. As JSON:{' '}
        <a href="api/v1/granary/status">status</a>, <a href="api/v1/granary/ring">ring</a>.
      </p>
    </>
  );
}

function Endpoints(props: { endpoints: Endpoint[] }) {
  return (
    <section class="panel">
      <h2>Endpoints</h2>
      <Grid headings={['Address', 'State', 'Type', 'Tenants', 'Since', 'Labels']}>
        <tbody class="endpoints">
          {props.endpoints.map((endpoint) => {
            const { address, tenants, up, min_time_ms: since } = endpoint;
            const labels = Object.entries(endpoint.label_sets[0] ?? {});
            const more = endpoint.label_set_count - 1;
            return (
              <tr key={`${tenants}=${address}`}>
                <td>{address}</td>
                <td>
                  <span class={`pill ${up ? 'good' : 'bad'}`}>{up ? 'up' : 'down'}</span>
                </td>
                <td>{endpoint.component}</td>
                <td>{tenants}</td>
                <td>{since !== null && when(since)}</td>
                <td>
                  {labels.map(([name, value]) => `${name}=${JSON.stringify(value)}`).join(', ')}
                  {more > 0 && <span class="faint"> and {plural(more, 'more set')}</span>}
                </td>
              </tr>
            );
          })}
        </tbody>
      </Grid>
    </section>
  );
}

/** `knows` is false while the node has no lease. */
interface Known {
  status: Status;
  knows: boolean;
  resources: Poll<Status>;
}

function Summary(props: Whole & Known) {
  const { status, knows } = props;
  const { bucket } = status;
  const { members } = status.cluster;
  const used = props.rings.hashrings.filter((ring) => Object.hasOwn(status.hashrings, ring.name));
  const refusing = used.filter((ring) => !ring.takes_writes).map((ring) => ring.name);
  const works = knows && used.length > 0 && refusing.length === 0;
  // Tenants get 503 while the file routes them to a hashring that has no nodes.
  const waits = status.routes?.waits;
  const all = waits ? 'the hashrings below, but new routes are pending' : 'all hashrings';
  const down = members.filter((member) => !member.live).length;
  const spare = used.length > 0 ? Math.min(...used.map((ring) => ring.disks_spare)) : 0;
  const damaged = bucket?.damaged.length ?? 0;
  return (
    <dl class="tiles">
      <Tile
        name="Writes"
        value={works ? 'accepted' : 'refused'}
        tone={works ? (waits ? 'warn' : 'good') : 'bad'}
        note={knows ? `in ${refusing.join(', ') || all}` : 'by this node'}
      />
      <Tile
        name="Live nodes"
        value={`${knows ? members.length - down : '?'} of ${members.length}`}
        tone={knows && down === 0 ? 'good' : 'warn'}
      />
      <Tile
        name="Can lose"
        value={knows ? plural(spare, unitOf(used)) : '? disks'}
        tone={knows && spare > 0 ? 'good' : 'warn'}
        note={used.length > 1 ? 'in the weakest hashring' : ''}
      />
      <Tile
        name="Bucket"
        value={bucket ? plural(bucket.blocks, 'block') : 'none'}
        tone={damaged > 0 || bucket?.error ? 'bad' : ''}
        note={bucket ? (damaged > 0 ? `and ${count(damaged)} damaged` : '') : 'only local disks'}
      />
    </dl>
  );
}

/** What these hashrings can lose. */
function unitOf(rings: Ring[]): string {
  return rings.length > 0 && rings.every((ring) => ring.failure_domain === 'zone') ? 'zone' : 'disk';
}

function Hashring(props: { ring: Ring } & Known) {
  const { ring, ...known } = props;
  const { knows } = known;
  const { name, loss } = ring;
  const tenants = [...(ring.tenant_globs ?? []), ...ring.tenants];
  const more = tenants.length - TENANTS_SHOWN;
  return (
    <section class="panel">
      <h2>
        Hashring {name}{' '}
        {knows && (
          <span class={`pill ${ring.takes_writes ? 'good' : 'bad'}`}>
            {ring.takes_writes ? 'accepts writes' : 'refuses writes'}
          </span>
        )}
      </h2>
      <p class="faint">
        {plural(ring.replication_factor, 'copy')} of each sample, {ring.ack_copies} for an ack
        {ring.read_copies !== ring.ack_copies && `, ${ring.read_copies} that queries rely on`}
        {knows && ` · can lose ${plural(ring.disks_spare, unitOf([ring]))}`}
        {ring.failure_domain_reason &&
          ring.nodes.some((node) => node.zone) &&
          ` · cannot lose a zone: ${ring.failure_domain_reason}`}
        <br />
        <a href={href('tenants', { hashring: name })}>Tenants</a>
        {tenants.length > 0 && `: ${tenants.slice(0, TENANTS_SHOWN).join(', ')}`}
        {more > 0 && ` and ${count(more)} more`}
        {name === 'default' && `${tenants.length > 0 ? ', and' : ':'} all without a route`}
      </p>
      {loss && (
        <Notice kind="error" title="Samples may be lost">
          From {when(loss.times.from_ms)} to {when(loss.times.to_ms)}, with the disks of{' '}
          {loss.nodes.join(', ')}. To clear the warning: <code>granary ring accept-loss {name}</code>
        </Notice>
      )}
      {ring.problems.map((text) => (
        <p class={`problem ${ring.takes_writes ? 'warn' : 'bad'}`}>{text}</p>
      ))}
      <Nodes nodes={ring.nodes} shards={ring.shards} {...known} />
    </section>
  );
}

function Nodes(props: { nodes: RingNode[]; shards?: string[][] } & Known) {
  const { nodes, shards, status, knows } = props;
  const sorted = [...nodes].sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));
  return (
    <Grid headings={['Node', 'State', 'Raft', 'Zone', 'Address', 'Memory', 'Disk', '#Shards']}>
      <tbody class="nodes">
        {sorted.map((node) => {
          const { id, live, state } = node;
          const isOwn = id === status.node.id;
          const leads = knows && id === status.cluster.leader;
          return (
            <tr key={id}>
              <td title={id}>
                {node.name} {isOwn && <span class="faint">(this node)</span>}
              </td>
              <td>
                <span class={`pill ${live ? 'good' : knows ? 'bad' : ''}`}>
                  {live ? 'live' : knows ? 'down' : 'unknown'}
                </span>{' '}
                {state !== 'active' && (
                  <span class="pill warn">{state === 'leaving' ? 'draining' : state}</span>
                )}
                <div class="faint">{progress(node, nodes, when)}</div>
              </td>
              <td>{leads ? 'leader' : node.votes && 'voter'}</td>
              <td>{node.zone}</td>
              <td>{node.address}</td>
              <ResourceCells node={node} poll={props.resources} />
              <td class="value">{shards?.filter((owners) => owners.includes(id)).length}</td>
            </tr>
          );
        })}
      </tbody>
    </Grid>
  );
}
