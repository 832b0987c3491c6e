// Deployments and the other workloads with their readiness, and Services with their ready pods.
import { clock, count, h, link, plural, redraw, span } from './dom.js';
import { command, drawCommands } from './commands.js';
import { composition } from './composition.js';
import { ask, known, refreshServices } from './feed.js';
import { storedLogs } from './logs.js';
import { withoutQuotedPasswords } from './passwords.js';
import { isForLeader } from './peers.js';
import { drawProblems, problemsOf, toneOf } from './problems.js';
import { flowTable } from './flows.js';
import { trafficTable } from './traffic.js';

const KINDS = ['Deployment', 'StatefulSet', 'DaemonSet', 'Job', 'CronJob', 'WorkQueue', 'LeaderElection'];
const ROWS = 300;
/** More reasons would push the pods out of sight. */
const REASONS = 4;

/** These documents hold whole pod templates, so they are read only while this view is open. */
const read = { workloads: null, at: 0, problem: '' };
let askedAt = 0;

async function refresh() {
  if (Date.now() - askedAt < 1000) return;
  askedAt = Infinity;
  try {
    const workloads = [];
    for (const kind of KINDS) workloads.push(...(await ask(`/v1/workloads/${kind}`, 3000)).items);
    Object.assign(read, { workloads, at: Date.now(), problem: '' });
  } catch (error) {
    read.problem = error.message;
  }
  askedAt = Date.now();
}

const idOf = workload => `${workload.kind}/${workload.metadata.name}`;
const templateOf = workload => workload.spec.template ?? workload.spec.jobTemplate?.spec.template;
const images = workload => [...new Set((templateOf(workload)?.spec.containers ?? []).map(container => container.image))].join(', ');
const age = object => (object.metadata.creationTimestamp ? span(Math.max(1000, Date.now() - Date.parse(object.metadata.creationTimestamp))) : '–');
const terms = rows => h('dl', null, rows.filter(Boolean).map(([term, text]) => [h('dt', null, term), h('dd', null, text)]));

const isInTrouble = change => ['stalled', 'failed'].includes(change?.verdict);

/** @returns {{tone: string, ready: string, state: string}} */
function health({ kind, metadata, spec, status }) {
  const [problem] = problemsOf(kind, metadata.name);
  const failure = problem && [problem.message.slice(`${kind} ${metadata.name} `.length), problem.lastError].filter(Boolean).join(': ');
  if (kind === 'CronJob') {
    return { tone: failure ? toneOf(problem) : 'done', ready: `${count(status.active.length)} active`, state: failure ?? (spec.suspend ? 'suspended' : spec.schedule) };
  }
  if (kind === 'Job') {
    const end = status.conditions?.[0];
    const state = failure ?? (end?.type === 'Failed' ? `failed: ${end.reason}` : end ? 'complete' : 'running');
    return { tone: failure ? toneOf(problem) : end?.type === 'Failed' ? 'bad' : end ? 'done' : 'good', ready: `${count(status.succeeded)} of ${count(spec.completions)} done`, state };
  }
  const wanted = status.desiredNumberScheduled ?? spec.replicas;
  const verdict = status.rollout?.verdict;
  const readiness = `${count(status.readyReplicas)} of ${count(wanted)}${status.standbyReplicas ? `, ${count(status.standbyReplicas)} standing by` : ''}`;
  // The problems of its pods say more about a first release that is only stalled.
  if (verdict === 'failed' || (verdict === 'stalled' && status.rollout.cause !== 'create')) return { tone: 'bad', ready: readiness, state: `rollout ${verdict}: ${status.rollout.reason}` };
  const isRolling = status.updatedReplicas < wanted && status.replicas > status.updatedReplicas || verdict === 'progressing' && status.rollout.cause !== 'create';
  const delay = isRolling ? `rolling out: ${count(status.updatedReplicas)} of ${count(wanted)} updated`
    : status.readyReplicas + (status.standbyReplicas ?? 0) < wanted ? status.waiting[0] ?? 'starting' : ['progressing', 'stalled'].includes(verdict) ? 'starting' : null;
  return { tone: failure ? toneOf(problem) : delay ? 'watch' : 'good', ready: readiness, state: failure ?? delay ?? (wanted ? 'available' : 'scaled to zero') };
}

const ports = service => (service.spec.ports ?? []).map(port => `${port.port}${port.targetPort === port.port ? '' : ` → ${port.targetPort}`}${port.nodePort ? ` (node port ${port.nodePort})` : ''}`).join(', ') || '–';
const address = ({ spec }) => spec.externalName ?? (spec.clusterIP === 'None' ? 'headless' : spec.clusterIP ?? '–');
const isUnserved = service => !service.spec.externalName && !service.status.endpoints.length;

/** Each row is [name for the link, tone, cells…]. The first cell is the link, and the last one has the tone. */
function table(kind, heads, rows, empty) {
  if (!rows.length) return h('p', { class: 'empty' }, empty);
  return [h('table', null, h('tr', null, heads.map(head => h('th', null, head))),
    rows.slice(0, ROWS).map(([name, tone, first, ...cells]) => h('tr', null, h('td', null, link(kind, name, first)), cells.map((cell, i) => h('td', { class: i === cells.length - 1 && tone }, cell))))),
  rows.length > ROWS && h('p', { class: 'faint' }, `and ${count(rows.length - ROWS)} more: filter them`)];
}

export class WorkloadView {
  constructor() {
    this.filter = '';
    this.when = h('span', { class: 'as-of' });
    this.workloads = h('div', { class: 'table' });
    this.services = h('div', { class: 'table' });
    this.traffic = trafficTable();
    this.flows = flowTable();
    this.element = h('section', { class: 'panel' },
      h('div', { class: 'title' }, h('h1', null, 'Workloads'), h('div', { class: 'grow' }),
        h('input', { type: 'search', placeholder: 'Filter by name', 'aria-label': 'Filter by name', oninput: event => { this.filter = event.target.value; this.draw(); } }), this.when),
      this.workloads, this.traffic.element, h('div', { class: 'title' }, h('h2', null, 'Services')), this.services, this.flows.element);
  }

  draw() {
    refresh();
    refreshServices();
    this.when.textContent = [read.problem || known.servicesProblem, read.at ? clock(read.at) : '…'].filter(Boolean).join(' · ');
    if (!read.workloads || !known.services) return;
    const shown = objects => objects.filter(object => object.metadata.name.includes(this.filter));
    this.traffic.draw(shown(known.services.items));
    this.flows.draw(this.filter);
    const workloads = shown(read.workloads).map(workload => {
      const { tone, ready, state } = health(workload);
      return [idOf(workload), tone, workload.metadata.name, workload.kind, ready, images(workload), state];
    }).sort((a, b) => (b[1] === 'bad') - (a[1] === 'bad'));
    redraw(this.workloads, workloads, () => table('workloads', ['name', 'kind', 'ready', 'images', 'state'], workloads, 'No workloads.'));
    const services = shown(known.services.items).map(service => [service.metadata.name, problemsOf('Service', service.metadata.name).length ? 'bad' : isUnserved(service) ? 'watch' : '', service.metadata.name, service.spec.type, address(service), ports(service),
      service.spec.externalName ? '–' : count(service.status.endpoints.length) + (isForLeader(service) ? ', the leader only' : '')]);
    redraw(this.services, services, () => table('services', ['name', 'type', 'address', 'ports', 'ready pods'], services, 'No Services.'));
  }
}

/** The changes of a workload, the latest first. */
const changeList = changes => changes.length > 0 && [h('h3', null, 'Changes'), h('ul', { class: 'plain changes' }, changes.map(change => h('li', null,
  h('b', null, `${change.number}. `), h('span', { class: isInTrouble(change) ? 'bad' : change.verdict === 'complete' ? 'good' : 'watch' }, change.verdict),
  h('span', { class: 'faint' }, ` ${change.cause}${change.time ? `, ${new Date(change.time).toLocaleString()}` : ''}`), h('div', null, change.lines.map(line => h('div', null, line))), change.reason && h('div', { class: 'faint' }, change.reason))))];

/** One workload, for the panel of details. `id` is KIND/NAME. */
export function workloadDetails(id) {
  const [kind, name] = id.split('/');
  const problems = h('ul', { class: 'problems' });
  const facts = h('div');
  const commands = h('div');
  const history = h('div');
  const pods = composition();
  let historyOf = null;
  let changes = [];
  /** Reads the changes again whenever the latest one, or its verdict, is new. */
  const drawHistory = rollout => {
    const key = JSON.stringify([rollout?.number, rollout?.verdict, rollout?.reason]);
    const shown = changes.map(change => ({ ...change, lines: (change.fields.length > 1 ? change.fields : [change.summary]).map(line => withoutQuotedPasswords(line, { kind, name })) }));
    redraw(history, shown, () => changeList(shown));
    if (key === historyOf) return;
    historyOf = key;
    if (!rollout) { changes = []; return; }
    ask(`/v1/workloads/${kind}/${encodeURIComponent(name)}/history`, 3000)
      .then(answer => { if (key === historyOf) changes = answer.changes; }, () => { historyOf = null; });
  };
  const draw = () => {
    drawProblems(problems, problemsOf(kind, name));
    if (!read.workloads) return;
    const workload = read.workloads.find(workload => idOf(workload) === id);
    const word = kind.toLowerCase();
    const rollout = workload?.status.rollout;
    // While a rollout is open, the cluster says whether a plain undo would help.
    const mayUndo = !rollout?.command || (rollout.command[1] === 'undo' && rollout.command.length === 3);
    drawCommands(commands, Boolean(workload) && [mayUndo].join(), () => [command`get ${word} ${name}`, command`logs ${word}/${name}`,
      !kind.endsWith('Job') && [command`rollout status ${word}/${name}`, command`rollout history ${word}/${name}`, mayUndo && command`rollout undo ${word}/${name}`]]);
    drawHistory(rollout);
    pods.element.hidden = !workload || !known.pods;
    if (!workload) return redraw(facts, 'gone', () => h('p', null, 'There is no such workload now.'));
    if (known.pods) pods.draw(known.pods.items.filter(pod => pod.metadata.ownerReferences?.some(owner => owner.kind === kind && owner.name === name)), templateOf(workload));
    const { tone, ready, state } = health(workload);
    redraw(facts, [workload.status, tone, state, age(workload)], () => [
      problems.hidden && h('p', { class: tone }, state), terms([['kind', kind], ['ready', ready], ['images', images(workload)], ['revision', workload.status.revision], ['age', age(workload)]]),
      workload.status.waiting.length > 0 && [h('h3', null, 'Not ready'), h('ul', { class: 'plain' }, workload.status.waiting.slice(0, REASONS).map(reason => h('li', null, reason)),
        workload.status.waiting.length > REASONS && h('li', { class: 'faint' }, 'and more: each pod’s panel has its reason'))],
    ]);
  };
  return { element: h('div', null, h('h2', null, name ?? id), problems, facts, pods.element, history, h('p', null, storedLogs({ workload: id }, 'Stored logs')), commands), draw };
}

/** One Service, for the panel of details. */
export function serviceDetails(name) {
  const problems = h('ul', { class: 'problems' });
  const facts = h('div');
  const commands = h('div');
  const draw = () => {
    drawProblems(problems, problemsOf('Service', name));
    if (!known.services) return;
    const service = known.services.items.find(service => service.metadata.name === name);
    drawCommands(commands, Boolean(service), () => [command`describe service ${name}`]);
    redraw(facts, service ?? 'gone', () => (service ? [
      isUnserved(service) ? h('p', { class: 'watch' }, isForLeader(service) ? 'No ready pod with its labels leads.' : 'No ready pod matches its selector.')
        : h('p', { class: 'faint' }, isForLeader(service) ? 'Service for the leader only' : 'Service'),
      terms([['type', service.spec.type], ['address', address(service)], ['ports', ports(service)], service.spec.selector && ['selector', Object.entries(service.spec.selector).map(pair => pair.join('=')).join(', ')]]),
      h('h3', null, plural(service.status.endpoints.length, 'ready pod')), h('ul', { class: 'plain' }, service.status.endpoints.slice(0, 60).map(endpoint => h('li', null, link('pods', endpoint.pod)))),
    ] : h('p', null, 'There is no such Service now.')));
  };
  return { element: h('div', null, h('h2', null, name), problems, facts, commands), draw };
}
