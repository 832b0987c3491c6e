// The frame of the page: what is true now, the views, search, and the keyboard. Every view has an address of its own, such as
// #/queues/mail.
import { $, clock, count, h, isDark, redraw, setTheme, span } from './dom.js';
import { answered, arrival, asOf, known, on, otherConsoles, silentSince, start } from './feed.js';
import { drawRing, headline, legend } from './ring.js';
import { Timeline, describe, followWork, workLegend } from './timeline.js';
import { QueueView, drawAreas, rangeButton, rates, tubeDetails } from './queues.js';
import { PodView, podDetails } from './pods.js';
import { ElectionView, electionDetails } from './elections.js';
import { EventView, drawLatest } from './events.js';
import { drawGathers, gatherDetails, nodeDetails } from './details.js';
import { WorkloadView, serviceDetails, workloadDetails } from './workloads.js';
import { nodeTable } from './usage.js';
import { jobActivity } from './shards.js';
import { LogView } from './logs.js';
import { drawAllProblems } from './problems.js';

const go = hash => { location.hash = hash; };

// Truth

function drawTruth() {
  const node = known.status?.node.name;
  const truth = $('#truth');
  truth.className = silentSince ? 'bad' : answered ? 'good' : '';
  $('span', truth).textContent = !answered ? (silentSince ? 'no node answers' : 'asking…')
    : silentSince ? `${node} silent for ${span(Date.now() - silentSince)}` : `${node} · ${clock(answered)}`;
  truth.title = answered ? `${node} answered last at ${clock(answered, 1)}` : '';
  document.body.classList.toggle('silent', !!silentSince);
  const [tone, text] = headline();
  document.title = `${{ good: '', watch: '▲ ', bad: '✕ ', unknown: '? ' }[tone]}${known.status?.cluster.name ?? 'Coterie'}`;
  if (known.status) $('#cluster').textContent = known.status.cluster.name;
  for (const element of document.querySelectorAll('.headline')) {
    element.className = `headline ${tone}`;
    if (element.textContent !== text) element.textContent = text;
  }
  drawNotice(node);
}

let isUnderstood = false;

function drawNotice(node) {
  const notice = $('#notice');
  const visit = isUnderstood ? null : arrival;
  notice.hidden = !silentSince && !visit;
  if (silentSince) {
    const others = otherConsoles();
    redraw(notice, [node, others, silentSince], () => [
      h('b', null, `${node ?? 'This node'} has not answered since ${clock(silentSince, 1)}. `), 'All figures are from before. ',
      others.some(other => other.url) ? ['Looking for another node: ', others.filter(other => other.url).slice(0, 6).map(other => [h('a', { href: other.url + location.hash }, other.name), ' '])]
        : others.length ? ['The consoles of other hosts answer there only. From your machine: ', h('code', null, `ssh -L 7631:127.0.0.1:${others[0].port} ${others[0].host}`)]
          : 'No other console is known.',
    ]);
  } else if (visit) {
    const isOther = visit.cluster && known.status?.cluster.id && visit.cluster !== known.status.cluster.id;
    redraw(notice, [visit, node, isOther], () => [
      h('b', null, `${visit.node} fell silent at ${clock(visit.silentSince, 1)}. `),
      isOther ? `${node} answers here, but it belongs to another cluster.` : `You now see the cluster as ${node ?? 'another node'} sees it.`,
      h('button', { type: 'button', onclick: () => { isUnderstood = true; drawNotice(node); } }, 'understood'),
    ]);
  }
}

// Views

class Overview {
  constructor() {
    this.ring = h('div', { class: 'ring' });
    this.problems = h('ul', { class: 'problems', 'aria-label': 'Problems' });
    this.latest = h('ul', { class: 'story' });
    this.when = h('span', { class: 'as-of' });
    this.timeline = new Timeline({ height: 190, choose: chooseBar });
    this.queues = h('canvas');
    this.figures = h('p', { class: 'figures' });
    this.queueTime = h('span', { class: 'as-of' });
    this.nodes = nodeTable();
    this.element = h('div', { class: 'overview' },
      h('section', { class: 'panel wide' }, h('div', { class: 'title' }, h('h1', { class: 'headline' }, '…'), this.when), this.problems, this.ring, legend()),
      h('section', { class: 'panel happened' }, h('div', { class: 'title' }, h('h2', null, 'What happened'), h('div', { class: 'grow' }), h('a', { href: '#/events' }, 'all')), this.latest),
      h('section', { class: 'panel full' }, h('div', { class: 'title' }, h('h2', null, 'Work'), h('div', { class: 'grow' }), this.timeline.controls), this.timeline.element, workLegend()),
      h('section', { class: 'panel full' }, h('div', { class: 'title' }, h('h2', null, 'Queues'), this.figures, h('div', { class: 'grow' }), rangeButton(), this.queueTime, h('a', { href: '#/queues' }, 'all')), this.queues),
      this.nodes.element);
  }

  draw() {
    drawRing(this.ring, name => go(`#/nodes/${encodeURIComponent(name)}`), place.kind === 'nodes' ? place.name : null);
    this.when.textContent = asOf('members');
    drawAllProblems(this.problems);
    drawLatest(this.latest, 14);
    this.nodes.draw();
    if (!known.queues) return;
    this.queueTime.textContent = asOf('queues');
    const sum = field => count(known.queues.tubes.reduce((total, tube) => total + tube[field], 0));
    const { puts, deletes } = rates('');
    redraw(this.figures, [known.queues, Math.round(puts * 10), Math.round(deletes * 10)], () => [[sum('ready'), 'ready'], [sum('reserved'), 'reserved'], [sum('waiting'), 'workers wait'], [count(puts), 'in /s'], [count(deletes), 'done /s']]
      .map(([n, text]) => h('span', null, h('b', null, n), ` ${text}`)));
    drawAreas(this.queues, '', 84);
  }

  close() { this.timeline.remove(); }
}

class WorkView {
  constructor() {
    this.timeline = new Timeline({ height: Math.max(320, innerHeight - 330), choose: chooseBar });
    this.timeline.isLarge = true;
    this.jobs = h('div', { class: 'cards' });
    this.when = h('span', { class: 'as-of' });
    this.element = h('section', { class: 'panel' },
      h('div', { class: 'title' }, h('h1', null, 'Work'), h('span', { class: 'faint' }, 'drag to move, turn the wheel to zoom, click for details'), h('div', { class: 'grow' }), this.timeline.controls),
      this.timeline.element, workLegend(), h('div', { class: 'title' }, h('h2', null, 'Jobs'), h('div', { class: 'grow' }), this.when), this.jobs);
  }

  draw() {
    drawGathers(this.jobs);
    this.when.textContent = asOf('gathers');
  }

  key(event) { return this.timeline.key(event); }
  close() { this.timeline.remove(); }
}

const VIEWS = [
  ['', 'Overview', () => new Overview()], ['work', 'Work', () => new WorkView()], ['queues', 'Queues', () => new QueueView()], ['pods', 'Pods', () => new PodView()],
  ['elections', 'Elections', () => new ElectionView()], ['events', 'Events', () => new EventView()], ['workloads', 'Workloads', () => new WorkloadView()],
  ['logs', 'Logs', () => new LogView()],
];
/** The view behind the panel of each kind of thing. */
const HOME = { nodes: '', gathers: 'work', services: 'workloads' };
const DETAILS = {
  nodes: nodeDetails, gathers: name => gatherDetails(name, () => view?.timeline), queues: tubeDetails, pods: podDetails, elections: electionDetails,
  workloads: workloadDetails, services: serviceDetails,
};

let place = { kind: '', name: null };
let view = null;
let viewName = null;
let details = null;

function chooseBar(bar) {
  const activity = bar.kind === 'shard' ? jobActivity(bar.group, bar.shard) : null;
  const facts = h('div');
  const draw = () => {
    const isRunning = bar.ended == null;
    redraw(facts, [bar.outcome, isRunning && Math.floor(Date.now() / 1000)], () => describe(bar, isRunning && activity?.element));
    if (isRunning) activity?.draw();
  };
  showDetails({ element: facts, draw });
}

function showDetails(next) {
  details?.close?.();
  details = next;
  const panel = $('#details');
  panel.hidden = !next;
  document.body.classList.toggle('aside', !!next);
  panel.replaceChildren(...(next ? [h('button', { type: 'button', class: 'close', title: 'Close (Escape)', onclick: closeDetails }, '×'), next.element] : []));
  next?.draw();
}

function closeDetails() {
  if (place.name) go(`#/${viewName}`); else showDetails(null);
}

function route() {
  const [, kind = '', name] = location.hash.replace(/^(#\/\w*)\?.*/, '$1').split('/');
  place = { kind, name: name ? decodeURIComponent(name) : null };
  const next = HOME[kind] ?? (VIEWS.some(([id]) => id === kind) ? kind : '');
  if (next !== viewName || !view) {
    view?.close?.();
    viewName = next;
    view = VIEWS.find(([id]) => id === next)[2]();
    $('#view').replaceChildren(view.element);
    scrollTo(0, 0);
  }
  for (const a of $('#views').children) a.toggleAttribute('aria-current', a.getAttribute('href') === `#/${next}`);
  showDetails(place.name && DETAILS[kind] ? DETAILS[kind](place.name) : null);
  draw();
}

let isDue = false;
/** Draws what has changed, at most once in a frame. */
function draw() {
  if (isDue) return;
  isDue = true;
  requestAnimationFrame(() => {
    isDue = false;
    drawTruth();
    view?.draw();
    details?.draw();
  });
}

// Search

function found(text) {
  const words = text.toLowerCase();
  const all = [
    ...(known.members?.members ?? []).map(member => ['nodes', member.name, `node, ${member.state}`]), ...(known.queues?.tubes ?? []).map(tube => ['queues', tube.name, `tube, ${count(tube.ready)} ready`]),
    ...(known.gathers?.gathers ?? []).map(gather => ['gathers', gather.id, `job, ${gather.state}: ${gather.leaf}`]), ...(known.pods?.items ?? []).map(pod => ['pods', pod.metadata.name, `pod on ${pod.spec.nodeName || 'no node'}`]),
    ...(known.elections?.elections ?? []).map(election => ['elections', election.name, 'election']),
  ];
  if (known.gathers?.total > known.gathers?.gathers.length && !all.some(([, name]) => name === words)) all.push(['gathers', words, 'look for an older job with this id']);
  return all.filter(([, name, what]) => `${name} ${what}`.toLowerCase().includes(words)).sort((a, b) => b[1].toLowerCase().startsWith(words) - a[1].toLowerCase().startsWith(words)).slice(0, 12);
}

function wireSearch() {
  const input = $('#search input');
  const results = $('#search ul');
  let at = 0;
  const close = () => { results.hidden = true; input.value = ''; input.blur(); };
  const show = () => {
    const hits = input.value ? found(input.value) : [];
    at = Math.min(at, Math.max(0, hits.length - 1));
    results.hidden = !input.value;
    results.replaceChildren(...(hits.length ? hits.map(([kind, name, what], i) => h('li', { class: i === at ? 'on' : '' }, h('a', { href: `#/${kind}/${encodeURIComponent(name)}`, onclick: close }, h('b', null, name), ` ${what}`)))
      : [h('li', { class: 'faint' }, 'nothing of this name')]));
  };
  input.addEventListener('input', () => { at = 0; show(); });
  on('members pods queues gathers elections', () => { if (!results.hidden) show(); });
  input.addEventListener('blur', () => setTimeout(() => (results.hidden = true), 200));
  input.addEventListener('keydown', event => {
    if (event.key === 'Escape') close();
    else if (event.key === 'ArrowDown' || event.key === 'ArrowUp') { at = Math.max(0, at + (event.key === 'ArrowDown' ? 1 : -1)); show(); event.preventDefault(); }
    else if (event.key === 'Enter') { results.children[at]?.querySelector('a')?.click(); }
    event.stopPropagation();
  });
}

// Keyboard

const KEYS = [[`1 – ${VIEWS.length}`, 'views'], ['/', 'search'], ['Escape', 'close the panel'], ['space', 'pause or follow the time axis'], ['+ −', 'less or more time'], ['← →', 'earlier, later'], ['t', 'light or dark'], ['?', 'these keys']];

function wireKeys() {
  addEventListener('keydown', event => {
    if (event.ctrlKey || event.metaKey || event.altKey || /^(INPUT|TEXTAREA)$/.test(event.target.tagName)) return;
    const target = VIEWS[Number(event.key) - 1];
    if (target) go(`#/${target[0]}`);
    else if (event.key === '/') { $('#search input').focus(); event.preventDefault(); }
    else if (event.key === 'Escape') closeDetails();
    else if (event.key === 't') setTheme(isDark() ? 'light' : 'dark');
    else if (event.key === '?') showDetails({ element: h('div', null, h('h2', null, 'Keys'), h('dl', null, KEYS.map(([key, text]) => [h('dt', null, key), h('dd', null, text)]))), draw() {} });
    else if (event.target.tagName !== 'CANVAS' && event.target.tagName !== 'BUTTON') view?.timeline?.key(event);
  });
}

$('#views').append(...VIEWS.map(([id, text], i) => h('a', { href: `#/${id}`, title: `${text} (${i + 1})` }, text)));
wireSearch();
wireKeys();
addEventListener('hashchange', route);
addEventListener('resize', draw);
on('status problems members pods gathers queues elections events silence', draw);
// Times on the page grow old by themselves.
setInterval(draw, 250);
route();
start();
followWork();
