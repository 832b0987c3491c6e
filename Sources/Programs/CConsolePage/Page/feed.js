// What the page knows, and when it was true. The page asks its node again and again. When the node is silent for a second, nothing is
// shown as well any more, and the page goes on with the console of another node.
import { $, clock } from './dom.js';

/** The newest documents by name, with the time at which each was read. */
export const known = { at: {} };

/** Since when the node has not answered; null while it answers. */
export let silentSince = null;
/** When the node answered last. */
export let answered = null;

const listeners = new Map();

/** Calls `listener` after each new document of this name, and for `silence` when the node falls silent or answers again. */
export function on(names, listener) {
  for (const name of names.split(' ')) listeners.set(name, [...(listeners.get(name) ?? []), listener]);
}

const tell = name => { for (const listener of listeners.get(name) ?? []) listener(); };

const wait = ms => new Promise(done => setTimeout(done, ms));

export async function ask(path, patience = 900) {
  const response = await fetch(path, { signal: AbortSignal.timeout(patience), cache: 'no-store' });
  const document = await response.json();
  if (!response.ok) throw Object.assign(new Error(document.error?.message ?? response.statusText), { answered: true, code: document.error?.code });
  return document;
}

const LISTED_JOBS = 200;
const OLDER_STAGES = 30;

/** The running and the newest jobs. The job that is open, and the stages of its pipeline, are added if they are older. */
async function readGathers(patience) {
  const list = await ask(`/v1/gathers?limit=${LISTED_JOBS}`, patience);
  const open = location.hash.match(/^#\/gathers\/([a-z0-9][a-z0-9.-]*)$/)?.[1];
  const wanted = new Set(open && list.total > list.gathers.length ? [open] : []);
  const older = [];
  for (const id of wanted) {
    let gather = list.gathers.find(other => other.id === id);
    if (!gather && older.length < OLDER_STAGES) older.push(gather = await ask(`/v1/gathers/${id}`, patience).catch(error => { if (!error.answered) throw error; }));
    for (const source of gather?.sources ?? []) if (source.state !== 'deleted') wanted.add(source.id);
    for (const consumer of gather?.consumers ?? []) wanted.add(consumer);
  }
  list.gathers.unshift(...older.filter(Boolean).sort((a, b) => (a.submittedAt ?? '').localeCompare(b.submittedAt ?? '') || (a.consumers?.includes(b.id) ? -1 : 0)));
  return list;
}

async function read(name, patience) {
  known[name] = await (name === 'gathers' ? readGathers(patience) : ask(`/v1/${name}`, patience));
  known.at[name] = Date.now();
  tell(name);
}

let servicesAskedAt = 0;

/** Keeps `known.services` fresh for as long as a view or panel calls this. Most views do not need the Services. */
export async function refreshServices() {
  if (Date.now() - servicesAskedAt < 1000) return;
  servicesAskedAt = Infinity;
  known.servicesProblem = await read('services', 3000).then(() => '', error => error.message);
  servicesAskedAt = Date.now();
}

const CLUSTER = ['gathers', 'pods', 'queues', 'elections'];

/**
 * Reads the documents that need a leader, one after another. A browser keeps six connections to a console: if these questions could
 * take them all, the page would take a cluster without a leader for a silent node.
 */
async function followCluster() {
  for (;;) {
    for (const name of CLUSTER) {
      // Without a leader, all keep the time at which they were read.
      if (!(await read(name, 3000).then(() => true, () => false))) break;
    }
    await pause('cluster', document.hidden ? 3000 : 700);
  }
}

/** The list of problems needs no leader. A node that cannot give it has an empty one here, and its status says why. */
async function followProblems() {
  for (;;) {
    await read('problems', 3000).catch(error => { if (error.answered) known.problems = { total: 0, items: [] }; });
    await wait(document.hidden ? 3000 : 1000);
  }
}

const wakers = new Map();
const pause = (name, ms) => Promise.race([wait(ms), new Promise(done => wakers.set(name, done))]);

/** Asks again at once, because something has happened: `node` for status and members, `cluster` for the rest. */
export const hurry = name => wakers.get(name)?.();

// Silence

/** How long a node may be silent before the page says so. */
const PATIENCE = 1000;

/** Asks whether the node is there. This alone decides what the page shows as true. */
async function watchNode() {
  let failures = 0;
  const opened = Date.now();
  for (;;) {
    try {
      // The page has just come from there, so that the first answer may take its time.
      await read('status', answered ? PATIENCE : 5 * PATIENCE);
      failures = 0;
      answered = Date.now();
      if (silentSince) {
        silentSince = null;
        tell('silence');
      }
      await read('members', PATIENCE).catch(() => {});
    } catch (error) {
      failures++;
      // Two refused connections are enough: the console ends with its node.
      if (!silentSince && (failures > 1 || Date.now() - (answered ?? opened) > PATIENCE)) {
        silentSince = answered ?? Date.now();
        tell('silence');
      }
      if (silentSince && failures > 1) await goOn();
    }
    await pause('node', failures === 1 ? 100 : 350);
  }
}

/** The consoles of the other nodes, as far as this browser may reach them: [{name, url, host}]. */
export function otherConsoles() {
  const members = known.members?.members ?? [];
  const own = members.find(member => member.name === known.status?.node.name);
  const host = address => address.slice(0, address.lastIndexOf(':'));
  const isLocal = ['localhost', '127.0.0.1', '[::1]'].includes(location.hostname);
  return members
    .filter(member => member !== own && member.state === 'alive' && member.httpPort)
    .map(member => {
      const isNear = own && host(own.address) === host(member.address);
      // The console of another host listens on that host's loopback only, if this one does.
      const name = isNear ? location.hostname : isLocal ? null : host(member.address);
      return {
        name: member.name, host: host(member.address), port: member.httpPort,
        url: name && `${location.protocol}//${name}:${member.httpPort}/`,
      };
    });
}

/** Opens the page of the first other node that says it is healthy. */
async function goOn() {
  const isRecent = arrival && Date.now() - arrival.at < 30000;
  const tried = isRecent ? arrival.tried : [];
  const consoles = otherConsoles().filter(other => other.url && !tried.includes(other.url));
  const healthy = consoles.map(async other => {
    const response = await fetch(`${other.url}healthz`, { signal: AbortSignal.timeout(PATIENCE), cache: 'no-store' });
    if (!response.ok) throw new Error('unhealthy');
    return other;
  });
  try {
    const next = await Promise.any(healthy);
    const kept = Object.fromEntries([...keepers].map(([name, save]) => [name, save()]));
    window.name = JSON.stringify({
      coterie: {
        node: known.status?.node.name, silentSince, cluster: known.status?.cluster.id, at: Date.now(), kept,
        // A console that fell silent lately is not asked again at once, so that two pages do not send the reader to and fro.
        tried: [...tried, `${location.origin}/`].slice(-8),
      },
    });
    location.replace(next.url + location.hash);
    await wait(2000);
  } catch {
    // None is healthy, or none can be reached. The next failure asks again.
  }
}

/** What the page of another node left in the window's name when it sent the reader here; null if the reader came otherwise. */
export let arrival = null;
try { arrival = JSON.parse(window.name).coterie ?? null; } catch { /* The name is no note. */ }
window.name = '';

const keepers = new Map();

/** Hands something over to the page of another node: `save` gives it, and `restore` gets it there. */
export function keep(name, save, restore) {
  keepers.set(name, save);
  if (arrival?.kept?.[name]) restore(arrival.kept[name]);
}

// Events

/** A member's state in gossip, unless its condition says more. */
export const shownState = member => (member.reason ? member.condition : member.state);

/** All events that the node remembers, oldest first. */
export const events = [];
const EVENT_KINDS =
  'member.join member.suspect member.alive member.dead member.leave member.update leader.change voter.change pod.change pod.evict workload.change gather.change election.change user';

function hearEvents() {
  const source = new EventSource('/v1/events');
  let isFirst = true;
  let isTold = false;
  const heard = message => {
    // A node that was restarted counts its events anew, and tells all of them.
    if (isFirst) events.length = 0;
    isFirst = false;
    const event = JSON.parse(message.data);
    event.at = Date.parse(event.time);
    events.push(event);
    if (events.length > 6000) events.splice(0, 1000);
    hurry(/^(member|leader|voter)/.test(event.kind) ? 'node' : 'cluster');
    if (!isTold) {
      isTold = true;
      requestAnimationFrame(() => { isTold = false; tell('events'); });
    }
  };
  for (const kind of EVENT_KINDS.split(' ')) source.addEventListener(kind, heard);
  source.onerror = () => {
    source.close();
    hurry('node');
    setTimeout(hearEvents, 500);
  };
}

/** Begins to ask. */
export function start() {
  watchNode();
  followCluster();
  followProblems();
  hearEvents();
}

/** When a document was read, for the head of a panel. */
export const asOf = name => (known.at[name] ? clock(known.at[name]) : '…');
