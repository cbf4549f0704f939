// The fields of admin.proto and inspect.proto that the page uses, as the server encodes them.

interface Head { epoch: number; rev: number }
interface MissingNode { node: string; problem: string }
interface ObjectName { kind: string; namespace: string; name: string }
interface Status { node: string; head: Head | null; leader: string; ready: boolean; notReadyReason: string }
interface Peer { node: string; state: string; version: string; head: Head | null; lag: number; leader: boolean; roles: string[] }
interface Finding extends ObjectName { code: string; severity: string; field: string; message: string }

interface Route extends ObjectName {
  host: string; path: string; matches: string; rule: number; ruleName: string; backends: string; policies: string;
  qualifiedBackends: string; qualifiedPolicies: string;
  gatewayKind: string; gatewayNamespace: string; gatewayName: string; port: number; protocol: string; clients: string;
  listener: string; applied: AppliedPolicies | null;
}

interface AppliedPolicy { object: string; scope: string; restrictions: string[]; problem: string }
interface AppliedSetting { name: string; value: string; source: string; overrides: string[] }
interface AppliedPolicies { policies: AppliedPolicy[]; settings: AppliedSetting[] }

interface Load { node: string; inFlight: number; latencyMs: number; ejected: boolean }
interface Endpoint { backend: string; address: string; pod: string; node: string; namespace?: string }
interface EndpointInfo extends Endpoint { state: string; loads: Load[] }
interface Tunnel { transport: string; rttMs: number; lossPercent: number; mtu: number }
interface TunnelInfo { from: string; to: string; tunnel: Tunnel | null }
interface Arrival { node: string; live: boolean; afterMs: number }
interface Edit { head: Head | null; publishedMs: number; changed: string[]; changedTotal: number; arrivals: Arrival[] }

interface Tried { route: Route | null; verdict: string; lacks: string }
interface Explained {
  gatewayKind: string; gatewayNamespace: string; gatewayName: string; port: number; status: number; reason: string;
  tried: Tried[]; endpoints: Endpoint[]; applied: AppliedPolicies | null;
  possible: { status: number; reason: string; condition: string; percent: number }[];
}

interface Stats { count: number; errors: number; rate: number; p50Ms: number; p95Ms: number; p99Ms: number }
interface RouteTraffic extends ObjectName { rule: number; stats: Stats | null }
interface Call { source: string; destination: string; stats: Stats | null }
interface Top {
  seconds: number; total: Stats | null; routes: RouteTraffic[]; rules: RouteTraffic[]; calls: Call[]; links: Call[];
  missing: MissingNode[]; truncated: boolean;
}

interface TapEvent {
  ts: number; kind: string; phase: string; node: string; route: string; routeKind: string; method: string; host: string;
  path: string; status: number; reason: string; durUs: number; srcIp: string; srcPod: string; dst: string;
  backend: string; dstWorkload: string; dstPod: string; dstNode: string;
}

/** The response of each path below /api/. For a stream, one of its messages. */
interface Api {
  status: Status;
  peers: { peers: Peer[] };
  routes: { head: Head | null; routes: Route[] };
  route: { routes: Route[] };
  findings: { findings: Finding[] };
  explain: { refused: number; reason: string; client: string; explained: Explained[] };
  endpoints: { endpoints: EndpointInfo[]; emptyBackends: string[]; missing: MissingNode[] };
  tunnels: { tunnels: TunnelInfo[]; missing: MissingNode[] };
  edits: { edits: Edit[] };
  top: Top;
  tap: { events: TapEvent[]; dropped: number; missing: MissingNode[]; nodes: number };
}

/** Content of an element. Strings always become text nodes. */
type Child = Node | string | null | undefined | false | Child[];
/** The parameters of a request. */
type Params = [string, string][];
/** Fills `root`, and keeps it up to date until `signal` is aborted. `argument` is the rest of the address. */
type View = (root: HTMLElement, signal: AbortSignal, argument: string) => void;

interface Column<Row> {
  title: string;
  cell: (row: Row) => Child;
  /** Makes the column sortable. */
  sort?: (row: Row) => string | number;
  numeric?: boolean;
}
