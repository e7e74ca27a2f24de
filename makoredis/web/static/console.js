// Polls this node for the state of the cluster, and shows it. What a node reports becomes text nodes, never markup.

import { Charts } from "./charts.js";
import * as format from "./format.js";

const POLL_MS = 1500;
const TIMEOUT_MS = 6000;
const OVERLAP_SECONDS = 30;
const SLOTS = 16384;

const byId = id => document.getElementById(id);
const sum = values => values.reduce((total, value) => total + value, 0);

function element(tag, properties, ...children) {
  const made = Object.assign(document.createElement(tag), properties);
  made.append(...children.filter(child => child != null && child !== false));
  return made;
}

/** Makes the children of an element equal to new ones. What has not changed keeps its focus and its selection. */
function update(parent, ...children) {
  children.forEach((fresh, at) => {
    const old = parent.childNodes[at];
    if (!old) return parent.append(fresh);
    if (old.nodeName !== fresh.nodeName || old.id !== fresh.id) return old.replaceWith(fresh);
    if (old.nodeType === Node.TEXT_NODE) return old.data === fresh.data || (old.data = fresh.data);
    for (const { name, value } of fresh.attributes) {
      if (name === "style") old.style.cssText = value;
      else if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    }
    for (const name of old.getAttributeNames()) if (name !== "open" && !fresh.hasAttribute(name)) old.removeAttribute(name);
    update(old, ...fresh.childNodes);
  });
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
}

const showText = (id, text) => update(byId(id), ...text ? [new Text(text)] : []);
const badge = (tone, text) => element("span", { className: `badge ${tone}` }, text);
const fact = (name, value, className = "") => element("div", { className }, element("dt", {}, name), element("dd", {}, value));

function showVerdict(tone, verdict, ...items) {
  byId("banner").className = tone;
  showText("verdict", verdict);
  update(byId("reasons"), ...items);
}

/** One reason of the verdict, with its consequence and its next step. Commands in that stand between backticks. */
function reasonItem(reason, advice) {
  const step = advice?.next_step.split("`").map((part, at) => at % 2 ? element("code", {}, part) : part);
  return element("li", {},
    element("div", { className: "reason" }, reason),
    advice && element("div", { className: "advice" }, `${advice.consequence} Next: `, ...step));
}

function showTotals({ time, nodes, shards, replication_factor, is_balancing, feature_level, archives, archive_restorable_ms, archive_age_ms, standby, standby_complete_ms, standby_lag_ms }) {
  const data = shards.filter(shard => shard.id);
  const vitals = nodes.map(node => node.vitals).filter(Boolean);
  const backup = Math.max(0, ...vitals.map(each => each.last_backup_ms)) / 1000;
  const facts = {
    "Nodes up": `${nodes.filter(node => node.health === "up").length} of ${nodes.length}`,
    "Shards available": `${data.filter(shard => !shard.outage).length} of ${data.length}`,
    "Under-replicated": format.count(data.filter(shard => shard.voters_up < shard.voters_wanted).length),
    ...(replication_factor && { "Replicas per shard": `${replication_factor}, balancer ${is_balancing ? "on" : "off"}` }),
    "Keys": format.count(sum(data.map(shard => shard.keys))),
    "Commands": format.rate(charts.latest("commands")),
    "Latency, p99": format.milliseconds(charts.latest("p99_ms")),
    "Errors": format.rate(vitals.length ? sum(vitals.map(each => each.errors_per_second)) : null),
    "Last backup": backup ? `${format.duration(Math.max(0, time - backup))} ago` : vitals.length ? "none known" : "–",
    "Feature level": `${feature_level}`,
    ...(archives && { "Restorable up to": archive_restorable_ms ? `${format.duration(archive_age_ms / 1000)} ago` : "nothing yet" }),
    ...(standby && { "Standby lag": standby_complete_ms ? format.duration(standby_lag_ms / 1000) : "no complete copy" }),
  };
  update(byId("totals"), ...Object.entries(facts).map(([name, value]) => fact(name, value, "card")));
}

/** Pairs of a heading and the nodes of one region and zone; nodes without either come last. */
function byZone(nodes) {
  const place = ({ region, zone }) => [region && `Region ${region}`, zone && `Zone ${zone}`].filter(Boolean).join(" · ");
  const names = [...new Set(nodes.map(place))].sort((a, b) => !a - !b || a.localeCompare(b));
  return names.map(name => [name, nodes.filter(node => place(node) === name)]);
}

function nodeCard(node) {
  const title = element("div", { className: "title" },
    element("strong", {}, `node ${node.id}`),
    element("span", { className: "muted" }, node.address),
    element("span", {},
      node.is_observer && badge("neutral", "observer"),
      node.is_leaving && badge("moving", "leaving"),
      node.is_drained && badge("neutral", "drained"),
      node.is_slow && badge("disk", "slow"),
      node.is_disk_full && badge("disk", "disk full"),
      node.is_out_of_memory && badge("disk", "out of memory"),
      badge(node.health, node.health)));
  const facts = element("dl", {},
    fact("Leads shards", `${node.leads} of ${node.replicas}`),
    fact("Clients", format.count(node.clients)),
    fact("Snapshot lag", format.milliseconds(node.snapshot_lag_us == null ? null : node.snapshot_lag_us / 1000)),
    fact("Uptime", format.duration(node.uptime_seconds)),
    fact("Disk sync, p99", format.milliseconds(node.vitals?.sync_p99_us == null ? null : node.vitals.sync_p99_us / 1000)),
    ...(node.cold ? coldFacts(node.cold) : []),
    fact("Disk free", format.bytes(node.disk_free_bytes)),
    fact("Version", node.version ?? "–"),
    node.machine ? fact("Machine", node.machine) : null);
  return element("article", { id: `node-${node.id}`, className: `card node ${node.health}` }, title, facts, memory(node));
}

/** One bar against maxmemory, which unfolds to the accounts. */
function memory({ vitals, memory_bytes, accounts }) {
  if (memory_bytes == null) return null;
  const limit = vitals?.maxmemory_bytes;
  const text = limit ? `${format.bytes(vitals.counted_bytes)} of ${format.bytes(limit)}` : `${format.bytes(memory_bytes)} resident`;
  const bar = limit ? element("meter", { max: limit, high: 0.9 * limit, optimum: 0, value: vitals.counted_bytes })
    : element("span", { className: "muted" }, vitals && "no maxmemory");
  const sizes = Object.entries({ resident: memory_bytes, ...accounts });
  return element("details", { className: "memory" },
    element("summary", {}, element("span", { className: "muted" }, "Memory"), text, bar),
    element("dl", {}, ...sizes.map(([name, size]) => fact(name.replace("_", " "), format.bytes(size)))));
}

function coldFacts(cold) {
  const each = format.milliseconds(cold.cold_reads ? 1000 * cold.cold_read_seconds / cold.cold_reads : null);
  return [
    fact("Values in memory", format.count(cold.values_in_memory)),
    fact("Values on disk", `${format.count(cold.values_on_disk)} (${format.bytes(cold.values_on_disk_bytes)})`),
    fact("Disk reads", `${format.count(cold.cold_reads)} (${each} each)`),
  ];
}

function showNodes(zones) {
  const hasZones = zones.some(([name]) => name);
  update(byId("zones"), ...zones.map(([name, nodes]) => {
    const zone = element("div", { className: "zone" },
      hasZones && element("h3", {}, name || "No zone"),
      element("div", { className: "nodes" }, ...nodes.map(nodeCard)));
    zone.style.flex = `${nodes.length} 1 ${18 * nodes.length}rem`;
    return zone;
  }));
}

function replicaCell(shard, node) {
  const replica = shard.replicas.find(each => each.node === node.id);
  if (!replica) return element("td", { className: "place" });
  const { health, lag } = replica;
  const standing = shard.standing.includes(node.id) && (node.is_observer ? "observer" : "member");
  const role = standing || (replica.role === "voter" && shard.outgoing.includes(node.id) ? "leaving" : replica.role);
  const roles = { voter: "follower", learner: "joining" };
  const tone = health === "up" && (role === "learner" || role === "leaving") ? "moving" : health;
  const made = badge(`replica ${role} ${tone}`, health === "up" ? roles[role] ?? role : health);
  made.title = lag == null ? role : `${role}, ${format.count(lag)} log entries behind`;
  return element("td", { className: "place" }, made);
}

function migration({ first, last, to, slots_left }) {
  const total = last - first + 1;
  return element("div", { className: "migration" },
    element("progress", { max: total, value: total - slots_left }),
    `slots ${first}–${last} to shard ${to}, ${format.count(slots_left)} left`);
}

function copy({ node, percent }) {
  return element("div", { className: "migration" },
    element("progress", { max: 100, value: percent }),
    `replica to node ${node}, ${percent} %`);
}

function shardRow(shard, nodes) {
  const number = (text, title = "") => element("td", { className: "number", title }, shard.id ? text : "");
  const replicas = `${shard.voters_up} of ${shard.voters_wanted}`;
  const states = { "healthy": "healthy", "under-replicated": `under-replicated: ${replicas}` };
  return element("tr", { id: `shard-${shard.id}` },
    element("th", { scope: "row", title: `term ${shard.term}` }, shard.id ? `shard ${shard.id}` : "metadata"),
    element("td", { className: "leads" }, shard.leader ? `node ${shard.leader}` : "none"),
    element("td", {},
      badge(shard.health, states[shard.health] ?? `unavailable: ${shard.outage}`),
      shard.phase && badge("moving", shard.phase),
      ...shard.incoming.map(copy),
      ...shard.moves.map(migration)),
    number(format.count(shard.slots), `${format.count(100 * shard.slots / SLOTS)} % of all slots`),
    number(format.count(shard.keys)),
    number(format.bytes(shard.disk_bytes), "checkpoint and log of one replica"),
    ...nodes.map(node => replicaCell(shard, node)));
}

function showShards(shards, nodes) {
  const heading = (className, ...children) => element("th", { scope: "col", className }, ...children);
  const head = element("tr", {}, heading("", "Shard"), heading("", "Leader"), heading("", "State"),
    ...["Slots", "Keys", "On disk"].map(title => heading("number", title)),
    ...nodes.map(node => heading("place", `node ${node.id}`, node.zone && ` · ${node.zone}`)));
  const rows = shards.toSorted((a, b) => !a.id - !b.id).map(shard => shardRow(shard, nodes));
  update(byId("shards"), element("thead", {}, head), element("tbody", {}, ...rows));
}

function showEvents(events) {
  const rows = events.map(({ time, kind, text, nodes }) => element("tr", { title: `seen by node ${nodes.join(", ")}` },
    element("td", { className: "muted" }, format.moment(time)),
    element("td", {}, badge(kind, kind)),
    element("td", {}, text, kind === "link" && element("span", { className: "muted" }, ` from node ${nodes.join(", ")}`))));
  update(byId("events"), element("tbody", {}, ...rows));
}

function showSlowCommands(commands) {
  const rows = commands.map(each => element("tr", {},
    element("td", { className: "muted" }, format.moment(each.at)),
    element("td", {}, each.name),
    element("td", {}, `node ${each.node}`),
    element("td", { className: "number" }, format.milliseconds(each.duration_us / 1000))));
  const none = element("tr", {}, element("td", { className: "muted" }, "none in the slow log"));
  update(byId("slow"), element("tbody", {}, ...(rows.length ? rows : [none])));
}

/** These are the other nodes with a console that were up at the last refresh. */
let consoles = [];

function show(state) {
  const main = document.querySelector("main"), zones = byZone(state.nodes);
  main.hidden = false;
  main.className = "";
  document.title = `${state.verdict} · ${state.cluster}${state.standby_of ? " (standby)" : ""}`;
  showText("cluster", state.cluster);
  update(byId("standby"), ...state.standby_of ? [badge("moving", `read-only standby of ${state.standby_of}`)] : []);
  showText("viewpoint", `as seen from node ${state.node} at ${format.clock(state.time)}`);
  showVerdict(state.verdict, state.verdict, ...state.reasons.map((reason, at) => reasonItem(reason, state.advice[at])));
  showText("upgrade", state.upgrade_reminder);
  consoles = state.nodes.filter(node => node.console && node.health === "up" && node.id !== state.node);
  charts.add(state.charts, state.time);
  const missing = charts.missingNodes.join(", ");
  showText("partial", missing && `shaded times are partial: they lack the share of node ${missing}`);
  showTotals(state);
  showNodes(zones);
  showShards(state.shards, zones.flatMap(([, nodes]) => nodes));
  showSlowCommands(state.slow_commands);
  showEvents(state.events);
}

function showSilence(reason) {
  document.querySelector("main").className = "stale";
  document.title = `no connection · ${byId("cluster").textContent}`;
  const links = consoles.flatMap(({ id, console: address }) => [" ", element("a", { href: `${location.protocol}//${address}/` }, `node ${id}`)]);
  const advice = links.length ? ["Open the console of another node:", ...links] : ["Run ", element("code", {}, "makoctl health"), " at another node."];
  showVerdict("neutral", "no connection", reasonItem(reason), element("li", { className: "advice" }, "The cluster may be fine. ", ...advice));
}

const charts = new Charts((title, note) => {
  const box = element("div", {});
  const caption = element("figcaption", {}, title, element("small", {}, note));
  byId("panels").append(element("figure", { className: "card chart" }, caption, box));
  return box;
});

/** The state of the cluster; null if this node cannot tell. */
async function request(since) {
  try {
    const response = await fetch(`console/state?since=${since}`, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (response.ok) return await response.json();
    showSilence(`this node says: ${await response.text()}`);
  } catch {
    showSilence("this node does not respond");
  }
  return null;
}

// Only new samples are requested, except when other nodes report than before: they may bring older ones.
let reporting = "", since = 0;
for (;;) {
  const state = await request(since);
  if (state) {
    show(state);
    const now = state.nodes.filter(node => node.health === "up").map(node => node.id).join() || "none";
    since = now === reporting || !since ? Math.max(0, charts.end - OVERLAP_SECONDS) : 0;
    reporting = now;
  }
  await new Promise(resolve => setTimeout(resolve, POLL_MS));
}
