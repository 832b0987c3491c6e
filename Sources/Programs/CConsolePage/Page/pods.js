// Pods by node, and one pod with its containers and their peers, probes, restarts and live log.
import { count, h, link, plural, redraw, span } from './dom.js';
import { command, drawCommands } from './commands.js';
import { containerBlock, podPeers, serviceSignature, specsOf, statusesOf } from './composition.js';
import { asOf, known, refreshServices, shownState } from './feed.js';
import { storedLogs } from './logs.js';
import { withoutPasswords } from './passwords.js';
import { PodLog } from './podlog.js';
import { podUsage, usageLine } from './usage.js';

/** An in-place update is planned, and does not count. */
const restartsOf = container => container.restartCount - (container.updateCount ?? 0);
export const restarts = pod => statusesOf(pod).reduce((sum, container) => sum + restartsOf(container), 0);

function stateOf(container) {
  const { running, waiting, terminated } = container.state;
  if (running) return container.ready ? 'runs' : 'runs, not ready';
  if (waiting) return `waits${waiting.reason ? `: ${waiting.reason}` : ''}`;
  return terminated ? (terminated.exitCode ? `ended with ${terminated.exitCode}` : 'done') : 'unknown';
}

const isCrashing = pod => statusesOf(pod).some(container => container.state.waiting?.reason === 'CrashLoopBackOff');

/** Good, watch or bad, for the colour. */
function tone(pod) {
  const phase = pod.status.phase;
  if (phase === 'Failed' || isCrashing(pod)) return 'bad';
  if (phase === 'Succeeded') return 'done';
  return phase === 'Running' && statusesOf(pod).every(c => c.ready || c.state.terminated?.exitCode === 0) ? 'good' : 'watch';
}

export class PodView {
  constructor() {
    this.filter = '';
    this.when = h('span', { class: 'as-of' });
    this.number = h('span', { class: 'faint' });
    this.body = h('div', { class: 'columns' });
    this.element = h('section', { class: 'panel' },
      h('div', { class: 'title' }, h('h1', null, 'Pods'), this.number, h('div', { class: 'grow' }),
        h('input', { type: 'search', placeholder: 'Filter pods', 'aria-label': 'Filter pods', oninput: event => { this.filter = event.target.value; this.draw(); } }), this.when),
      this.body);
  }

  draw() {
    if (!known.pods) return;
    this.when.textContent = asOf('pods');
    const pods = known.pods.items.filter(pod => pod.metadata.name.includes(this.filter));
    this.number.textContent = plural(pods.length, 'pod');
    const nodes = new Map((known.members?.members ?? []).filter(member => member.state !== 'left').map(member => [member.name, { state: shownState(member), pods: [] }]));
    for (const pod of pods) {
      const name = pod.spec.nodeName || 'no node yet';
      if (!nodes.has(name)) nodes.set(name, { state: 'none', pods: [] });
      nodes.get(name).pods.push(pod);
    }
    const rows = [...nodes].map(([name, { state, pods }]) => [name, state, pods.map(pod => [pod.metadata.name, tone(pod), pod.status.phase, isCrashing(pod) ? 'CrashLoopBackOff' : pod.status.reason, restarts(pod), statusesOf(pod).map(c => [c.name, c.ready])])]);
    redraw(this.body, rows, () => rows.map(([name, state, pods]) => h('div', { class: 'column' },
      h('h2', { class: ['dead', 'unhealthy'].includes(state) ? 'bad' : '' }, name, h('span', { class: 'faint' }, state === 'alive' || state === 'none' ? ` ${count(pods.length)}` : ` ${state}`)),
      pods.slice(0, 300).map(([pod, tone, phase, reason, restarts, containers]) => h('a', { class: `card ${tone}`, href: `#/pods/${encodeURIComponent(pod)}`, 'data-pod': pod },
        h('b', null, pod), h('span', null, containers.map(([container, isReady]) => [h('i', { class: isReady ? 'ready' : '' }), `${container} `])),
        h('span', null, [tone !== 'good' && (reason || phase), restarts && plural(restarts, 'restart')].filter(Boolean).join(', ')), h('span', { class: 'use' }))),
      pods.length > 300 && h('p', { class: 'faint' }, `and ${count(pods.length - 300)} more: filter them`), !pods.length && h('p', { class: 'faint' }, 'no pod'))));
    const byName = new Map(pods.map(pod => [pod.metadata.name, pod]));
    for (const card of this.body.querySelectorAll('.card')) {
      const text = usageLine(podUsage(byName.get(card.dataset.pod)));
      redraw(card.lastChild, text, () => text || null);
    }
  }
}

function probe(name, spec) {
  if (!spec) return null;
  const how = spec.exec ? withoutPasswords(spec.exec.command).join(' ') : spec.httpGet ? `GET :${spec.httpGet.port}${spec.httpGet.path ?? '/'}` : spec.tcpSocket ? `connect to :${spec.tcpSocket.port}` : 'probe';
  return h('li', null, `${name}: ${how}, every ${spec.periodSeconds ?? 10} s`);
}

/** @type {(spec: object, status: object|undefined) => HTMLElement} A container has no status until its pod has started. */
function containerDetails(spec, status) {
  const before = status && restartsOf(status) > 0 && status.lastState?.terminated;
  const state = status && [` ${stateOf(status)}`, restartsOf(status) > 0 && h('span', { class: 'watch' }, `, ${plural(restartsOf(status), 'restart')}`),
    status.updateCount > 0 && `, ${plural(status.updateCount, 'update')} in place`];
  return containerBlock(spec, status?.role, state, [h('div', { class: 'faint use', 'data-container': spec.name }),
    before && h('p', { class: 'faint' }, `before: exit code ${before.exitCode}${before.reason ? `, ${before.reason}` : ''}`),
    h('ul', null, probe('ready', spec.readinessProbe), probe('alive', spec.livenessProbe), probe('started', spec.startupProbe))]);
}

/** One pod, for the panel of details. */
export function podDetails(name) {
  const facts = h('div');
  const log = new PodLog(name);
  const choice = h('div', { class: 'tabs' });
  const commands = h('div');
  const element = h('div', null, h('h2', null, name), facts, h('h3', null, 'Log ', log.state), choice, log.element, h('p', null, storedLogs({ pod: name }, 'Stored logs')), commands);
  let shown = null;
  let chosen = null;
  const offer = exists => drawCommands(commands, exists && (chosen ?? true), () => [command`describe pod ${name}`,
    chosen ? [command`logs ${name} -c ${chosen} -f`, command`exec ${name} -c ${chosen} -it -- sh`] : [command`logs ${name} -f`, command`exec ${name} -it -- sh`], command`delete pod ${name}`]);
  const listen = (container, isPrevious) => {
    shown = { container, isPrevious };
    log.open(container, isPrevious);
    draw();
  };
  /** A pod with several containers has a button for each, and a container that has run before has one for that run. */
  const drawChoice = (names, pod) => {
    const { container, isPrevious } = shown;
    const hasRunBefore = isPrevious || statusesOf(pod).some(other => other.name === container && other.restartCount > 0);
    const button = (text, isOn, onclick) => h('button', { type: 'button', class: isOn ? 'on' : '', 'aria-pressed': String(isOn), onclick }, text);
    chosen = names.length > 1 ? container : null;
    offer(true);
    redraw(choice, [names, shown, hasRunBefore], () => [names.length > 1 && names.map(other => button(other, other === container, () => listen(other, false))),
      hasRunBefore && button('previous run', isPrevious, () => listen(container, !isPrevious))]);
  };
  const draw = () => {
    const pod = known.pods?.items.find(pod => pod.metadata.name === name);
    offer(Boolean(pod));
    if (!pod) return redraw(facts, 'gone', () => h('p', null, 'There is no such pod now.'));
    refreshServices();
    const owner = pod.metadata.ownerReferences?.[0];
    redraw(facts, [pod, serviceSignature()], () => [
      h('p', { class: tone(pod) }, [pod.status.phase, pod.status.reason, pod.status.message].filter(Boolean).join(': ')),
      h('dl', null, h('dt', null, 'node'), h('dd', null, pod.spec.nodeName ? link('nodes', pod.spec.nodeName) : 'none yet'),
        owner && [h('dt', null, 'of'), h('dd', null, owner.kind === 'Gather' ? link('gathers', owner.name) : link('workloads', `${owner.kind}/${owner.name}`, `${owner.kind} ${owner.name}`))],
        pod.status.startTime && [h('dt', null, 'since'), h('dd', null, `${span(Date.now() - Date.parse(pod.status.startTime))} ago`)]),
      h('p', { class: 'use' }),
      podPeers(pod), h('h3', null, 'Containers'), specsOf(pod).map(spec => containerDetails(spec, statusesOf(pod).find(status => status.name === spec.name))),
    ]);
    const usage = podUsage(pod);
    for (const line of facts.querySelectorAll('.use')) {
      const { container } = line.dataset;
      line.textContent = usageLine(container ? usage?.containers?.find(({ name }) => name === container) : usage);
    }
    const names = specsOf(pod).map(spec => spec.name);
    if (shown) drawChoice(names, pod);
    else if (pod.spec.nodeName) listen(statusesOf(pod).findLast(status => status.role === 'app')?.name ?? names.at(-1), false);
  };
  return { element, draw, close: () => log.close() };
}
