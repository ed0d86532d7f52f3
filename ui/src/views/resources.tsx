/** The memory and the disk of a node. */

import { getJson } from '../api';
import { size } from './figures';
import type { Member, Resources, Status } from './health';
import { Meter, toneOf } from './parts';
import { type Poll, usePoll } from './poll';

const REFRESH_MS = 10_000;

/** A request of its own, so that a node that responds slowly does not delay the view. */
export function useResources(): Poll<Status> {
  return usePoll('api/v1/granary/status?resources=true', REFRESH_MS, getJson<Status>);
}

function resourcesOf(node: Member, poll: Poll<Status>): Resources | null {
  if (poll.error || !node.live) return null;
  return poll.data?.cluster.members.find(({ id }) => id === node.id)?.resources ?? null;
}

/** Two cells of the node's row. */
export function ResourceCells({ node, poll }: { node: Member; poll: Poll<Status> }) {
  const resources = resourcesOf(node, poll);
  if (!resources) {
    return [0, 1].map(() => <td class="resource faint">{poll.busy ? '…' : 'no data'}</td>);
  }
  const { memory_limit_bytes: limit, disk_bytes: disk, disk_free_bytes: free } = resources;
  const room = free === null ? null : disk + free;
  return (
    <>
      <Cell used={resources.memory_bytes} most={limit} note={` of ${size(limit ?? 0)}`} />
      <Cell used={disk} most={room} note={`, ${size(free ?? 0)} free`} />
    </>
  );
}

function Cell({ used, most, note }: { used: number; most: number | null; note: string }) {
  if (most === null) return <td class="resource">{size(used)}</td>;
  const share = most > 0 ? used / most : 1;
  return (
    <td class="resource">
      <span class={toneOf(share)}>{size(used)}</span>
      <span class="faint">{note}</span>
      <Meter share={share} tone={toneOf(share)} />
    </td>
  );
}
