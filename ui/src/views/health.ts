/** The answers of the routes `status` and `ring`, and what follows from them. */

/** What a node uses. */
export interface Resources {
  memory_bytes: number;
  memory_limit_bytes: number | null;
  /** Blocks and the journal. */
  disk_bytes: number;
  disk_free_bytes: number | null;
}

/** A member of the cluster. Nodes that only answer queries are in no hashring. */
export interface Member {
  id: string;
  name: string;
  address: string;
  state: string;
  live: boolean;
  /** A short hash for each kind of file. */
  files?: Record<string, string>;
  /** Only on request. Nodes that are down and older nodes report none. */
  resources?: Resources | null;
}

/** A member in its hashring. */
export interface RingNode extends Member {
  zone?: string;
  votes?: boolean;
  uploads?: boolean;
  uploaded?: boolean;
  removal_ms?: number | null;
}

/** A hashring. */
export interface Ring {
  name: string;
  replication_factor: number;
  ack_copies: number;
  read_copies: number;
  takes_writes: boolean;
  /** Counts zones if they are the failure domain. */
  disks_spare: number;
  failure_domain?: 'node' | 'zone';
  failure_domain_reason?: string | null;
  problems: string[];
  loss: { times: { from_ms: number; to_ms: number }; nodes: string[] } | null;
  tenants: string[];
  tenant_globs?: string[];
  shards: string[][];
  nodes: RingNode[];
}

/** The answer of `ring`. */
export interface Rings {
  lease_valid: boolean;
  has_left: boolean;
  hashrings: Ring[];
}

/** Another store that the node reads. */
export interface Endpoint {
  address: string;
  tenants: string;
  up: boolean;
  component: string | null;
  /** The first ones. */
  label_sets: Record<string, string>[];
  label_set_count: number;
  min_time_ms: number | null;
}

/** The answer of `status`. */
export interface Status {
  node: { id: string; name: string; version: string; ready: boolean; phase: string };
  cluster: { leader: string | null; lease_valid: boolean; members: Member[] };
  /** Only those with tenants. */
  hashrings: Record<string, unknown>;
  bucket: { blocks: number; damaged: unknown[]; error: string | null } | null;
  routes?: { waits: string | null } | null;
  /** Sentences for the operator. Older nodes send none. */
  warnings?: string[];
  endpoints?: Endpoint[];
}

/** For each kind of file that differs between members: its versions, and who has each. */
export function differingFiles(members: Member[]): [string, string][] {
  const kinds = new Set(members.flatMap((member) => Object.keys(member.files ?? {})));
  return [...kinds].flatMap((kind) => {
    const names = new Map<string, string[]>();
    for (const member of members) {
      const hash = member.files?.[kind];
      if (hash !== undefined) names.set(hash, [...(names.get(hash) ?? []), member.name]);
    }
    const text = [...names].map(([hash, nodes]) => `${hash} on ${nodes.join(', ')}`).join('; ');
    return names.size > 1 ? [[kind, text]] : [];
  });
}

/** What a node waits for that leaves, is lost or is damaged; empty for the others. */
export function progress(node: RingNode, nodes: RingNode[], when: (ms: number) => string): string {
  if (node.state !== 'leaving' && node.state !== 'lost' && node.state !== 'damaged') {
    return node.uploads ? 'uploading blocks' : '';
  }
  if (node.removal_ms) {
    // The node sends the greatest integer for "never".
    if (node.removal_ms > 8e15) return 'stays until there is a bucket';
    return `stays until its samples expire: ${when(node.removal_ms)}`;
  }
  const uploading = nodes.filter((other) => other.uploads).map((other) => other.name);
  if (uploading.length > 0 && !node.uploaded) {
    return `step 1 of 2: waiting for uploads from ${uploading.join(', ')}`;
  }
  return node.state === 'damaged'
    ? ''
    : 'step 2 of 2: waiting for all nodes to list the bucket';
}

/** Orders hashrings, the worst first. */
export function trouble(ring: Ring): number {
  const unwell = ring.nodes.some((node) => !node.live || node.state !== 'active');
  return ring.loss ? 3 : !ring.takes_writes ? 2 : Number(unwell || ring.problems.length > 0);
}
