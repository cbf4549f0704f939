// The fields of the admin API that the page uses, as the server encodes them.

interface Head { epoch: number; rev: number }
interface MissingNode { node: string; problem: string }
interface ObjectName { kind: string; namespace: string; name: string }
interface Status { node: string; head: Head | null; leader: string; ready: boolean; notReadyReason: string }
interface Peer { node: string; state: string; version: string; head: Head | null; lag: number; leader: boolean; roles: string[] }
interface Finding extends ObjectName { code: string; severity: string; field: string; message: string; origin: string }
interface RouteFailure extends ObjectName {
  rule: number; count: number; isFailing: boolean; status: number; reason: string; backend: string; ageMs: number; nodes: string[];
}
interface Socket { node: string; address: string; error: string }
interface Listener { name: string; protocol: string; port: number; hostname: string; routes: number; sockets: Socket[] }
interface Gateway extends ObjectName { addresses: string[]; listeners: Listener[] }
interface Certificate { kind: string; name: string; serial: string; notBefore: number; notAfter: number; nodes: string[] }
interface Pod { namespace: string; name: string; serviceAccount: string; node: string; mode: string; capture: string; problem: string }
interface Policy extends ObjectName { targets: string[]; effects: string[]; state: string; reason: string; pods: number | null; findings: Finding[] }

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
interface ExplainedDetails { location: string; rewrites: { backend: string; host: string; path: string }[]; bindError: string }

interface Outcomes {
  known: number; successes: number; redirects: number; clientErrors: number; serverErrors: number;
  refused: number; denied: number; tunneled: number; local: number; direct: number;
}
/** The outcomes arrive separately; traffic.js adds them. */
interface Stats extends Outcomes { count: number; errors: number; rate: number; p50Ms: number; p99Ms: number }
interface RouteTraffic extends ObjectName { rule: number; stats: Stats | null }
interface BackendTraffic extends RouteTraffic { backend: string }
interface Call { source: string; destination: string; stats: Stats | null }
interface Top {
  seconds: number; total: Stats | null; routes: RouteTraffic[]; rules: RouteTraffic[]; calls: Call[]; links: Call[];
  backends: BackendTraffic[]; missing: MissingNode[]; truncated: boolean;
}

interface TapEvent {
  ts: number; kind: string; phase: string; node: string; route: string; routeKind: string; method: string; host: string;
  path: string; status: number; reason: string; durUs: number; srcIp: string; srcPod: string; dst: string;
  backend: string; dstWorkload: string; dstPod: string; dstNode: string;
  gateway: string; protocol: string; via: string; retries: number; reqBytes: number; respBytes: number;
}

/** The response of each path below /api/. */
interface Api {
  status: Status;
  peers: { peers: Peer[] };
  routes: { head: Head | null; routes: Route[] };
  route: { routes: Route[] };
  /** `causes` has the index of each finding's cause, which may be its own. */
  findings: { findings: Finding[]; causes: number[] };
  failures: { failures: RouteFailure[]; missing: MissingNode[] };
  explain: { refused: number; reason: string; client: string; explained: Explained[] };
  endpoints: { endpoints: EndpointInfo[]; emptyBackends: string[]; missing: MissingNode[] };
  tunnels: { tunnels: TunnelInfo[]; missing: MissingNode[] };
  edits: { edits: Edit[] };
  "explain-details": { response: Api["explain"]; details: ExplainedDetails[] };
  gateways: { gateways: Gateway[]; missing: MissingNode[] };
  certificates: { certificates: Certificate[]; missing: MissingNode[] };
  policies: { policies: Policy[] };
  namespaces: { objects: string[] };
  pods: { pods: Pod[] };
  nodes: { nodes: { node: string; plugin: string; pluginDetail: string; kernelProblem: string }[]; missing: MissingNode[] };
  verify: { problem: string; peers: { node: string; verdict: string; held: string[] }[] };
}

/** A message of each stream. An older peer sends only the base. */
interface Streams {
  top: {
    base: Omit<Top, "backends">; total?: Outcomes; routes?: Outcomes[]; rules?: Outcomes[]; calls?: Outcomes[];
    backends?: { rule: RouteTraffic; backend: string; outcomes: Outcomes }[];
  };
  tap: { base: { events: TapEvent[]; dropped: number; missing: MissingNode[]; nodes: number }; details?: { policyName: string; egress?: string }[] };
}

/** The responses that all views share. */
type Mesh = Partial<Pick<Api, "status" | "peers" | "findings" | "failures" | "gateways" | "certificates" | "pods" | "nodes" | "verify">>;
/** How often one of them is loaded, and how the last attempt ended. */
interface Source { name: keyof Mesh; subject: string; ms: number; loadedAt: number; isDue: boolean; error: unknown; missing: MissingNode[] }
/** A finding or another fault. The severity is `error` or `warning`, or for traffic `failing` or `refusing`. */
interface Problem { severity: string; code: string; object: string; namespace: string; message: string; place: string; effects?: Problem[] }
/** A text and its CSS class. */
interface Label { text: string; style: string }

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
  /** The CSS class of its cells. */
  style?: string;
}
