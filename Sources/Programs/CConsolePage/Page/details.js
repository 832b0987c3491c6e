// The panel at the side: one node or one job of scatter-gather. Other things have their panels beside their lists.
import { bytes, count, h, link, list, plural, redraw, span } from './dom.js';
import { command, drawCommands } from './commands.js';
import { known, shownState } from './feed.js';
import { restarts } from './pods.js';
import { jobActivity } from './shards.js';
import { nodeCharts, podUsage, usageLine } from './usage.js';
import { OUTCOMES, attemptsOf } from './timeline.js';
import { jobTimings, shardName } from './timings.js';

export function nodeDetails(name) {
  const commands = h('div');
  const facts = h('div');
  const charts = nodeCharts(name);
  const podList = h('div');
  const element = h('div', null, h('h2', null, name), facts, charts.element, podList, commands);
  const draw = () => {
    const member = known.members?.members.find(member => member.name === name);
    drawCommands(commands, Boolean(member), () => [command`describe node ${name}`, command`cordon ${name}`, command`drain ${name}`, command`transfer ${name}`, command`remove ${name}`]);
    const pods = (known.pods?.items ?? []).filter(pod => pod.spec.nodeName === name);
    charts.element.hidden = podList.hidden = !member;
    if (member) charts.draw();
    const rows = pods.slice(0, 60).map(pod => [pod.metadata.name, ` ${pod.status.phase}${restarts(pod) ? `, ${plural(restarts(pod), 'restart')}` : ''}`]);
    redraw(podList, [pods.length, rows], () => [h('h3', null, plural(pods.length, 'pod')),
      h('ul', { class: 'plain' }, rows.map(([pod, state]) => h('li', null, link('pods', pod), h('span', { class: 'faint' }, state), h('div', { class: 'faint use' }))))]);
    podList.querySelectorAll('.use').forEach((line, i) => { line.textContent = usageLine(podUsage(pods[i])); });
    redraw(facts, member ?? 'gone', () => (member ? [
      h('p', { class: { alive: 'good', suspect: 'watch', recovering: 'watch', unhealthy: 'bad', dead: 'bad' }[shownState(member)] ?? 'faint' }, `${shownState(member)}, ${member.role}${member.cordoned ? ', takes no new pods' : ''}`),
      h('dl', null, [...(member.reason ? [['why', member.reason]] : []), ['address', member.address], ['round trip', member.rttMilliseconds == null ? '–' : `${member.rttMilliseconds.toFixed(2)} ms from ${known.status.node.name}`],
        ['version', member.version], ['incarnation', count(member.incarnation)], ...Object.entries(member.tags).map(([tag, value]) => [tag, value])].map(([term, text]) => [h('dt', null, term), h('dd', null, text)])),
    ] : h('p', null, 'There is no such node.')));
  };
  return { element, draw };
}

/** The end of what each attempt wrote to standard error, by shard. */
function drawErrors(element, name, nameOf) {
  const all = attemptsOf(name).filter(bar => bar.kind === 'shard' && bar.stderr).sort((a, b) => a.shard - b.shard || a.began - b.began);
  const shown = all.slice(0, 100);
  redraw(element, [all.length, shown.map(bar => [bar.key, nameOf(bar.shard)])], () => shown.length > 0 && [
    h('h3', null, 'Standard error of its shards'),
    shown.map(bar => [h('p', { class: bar.error ? 'bad' : 'faint' }, `${nameOf(bar.shard)}${bar.number > 1 ? `, attempt ${bar.number}` : ''} on ${bar.node}: ${bar.error || OUTCOMES[bar.outcome]}`), h('pre', null, bar.stderr)]),
    all.length > shown.length && h('p', { class: 'faint' }, `and ${count(all.length - shown.length)} more: click a bar, or use gather logs`),
  ]);
}

/** How many shards have failed, if any have, or else how many are done. */
export function outcome({ shards: { total, successful, failed, timedOut } }) {
  const of = ` of ${plural(total, 'shard')}`;
  return failed + timedOut ? `${count(failed + timedOut)}${of} failed, ${count(successful)} done` : `${count(successful)}${of} done`;
}

/** The jobs whose results this one waits for. */
export const awaited = gather => (gather.waitingCauses?.includes('sourceRunning') ? [...new Set((gather.sources ?? []).filter(source => source.state === 'running').map(source => source.id))] : []);

const progress = gather => (awaited(gather).length ? `waits for ${list(awaited(gather))}` : `${gather.held ? 'held' : gather.state}: ${outcome(gather)}`);

export function gatherDetails(name, timeline) {
  const facts = h('div');
  const commands = h('div');
  const errors = h('div', { class: 'errors' });
  const activity = jobActivity(name);
  const timings = jobTimings(name, () => draw());
  const nameOf = shard => shardName({ shard, input: timings.inputOf(shard) });
  const element = h('div', null, h('h2', null, name), facts, timings.element, h('button', { type: 'button', onclick: () => timeline()?.showAll(name) }, 'show all of its shards'), activity.element, errors, commands);
  const draw = () => {
    drawErrors(errors, name, nameOf);
    activity.draw();
    const gather = known.gathers?.gathers.find(gather => gather.id === name);
    timings.draw(gather);
    drawCommands(commands, gather?.state, () => [command`gather show ${name}`, command`gather logs ${name}`,
      gather?.state === 'running' && [command`gather watch ${name}`, command`gather shards ${name} --running`, command`gather logs ${name} --follow`, command`gather cancel ${name}`],
      gather?.durable && !gather.resultsRemoved && ['failed', 'partial', 'cancelled'].includes(gather.state) && command`gather retry ${name}`]);
    redraw(facts, [gather, gather?.failures.map(failure => nameOf(failure.shard))], () => {
      if (!gather) return h('p', null, 'There is no such job now.');
      const { shards } = gather;
      const parts = [['done', shards.successful, ''], ['running', shards.running, 'ready'], ['failed', shards.failed + shards.timedOut, 'bad'], ['waiting', shards.pending + shards.cancelled, 'quiet']];
      const bar = h('div', { class: 'share' });
      for (const [title, n, kind] of parts) if (n) { const piece = h('i', { class: `bar ${kind}`, title: `${title}: ${n}` }); piece.style.flexGrow = n; bar.append(piece); }
      return [
        h('p', { class: { running: 'watch', succeeded: 'good', cancelled: 'faint' }[gather.state] ?? 'bad' }, progress(gather)), bar,
        h('dl', null, [['leaf', h('code', null, gather.leaf)], gather.merge && ['merge', h('code', null, gather.merge)], gather.submittedAt && ['submitted', new Date(gather.submittedAt).toLocaleString()], ['took', span(gather.milliseconds)], ['retried', count(gather.retried)], ['copied', count(gather.hedged)],
          ['input', bytes(gather.bytesIn)], ['output', bytes(gather.bytesOut)], gather.storedBytes != null && ['stored', bytes(gather.storedBytes) + (gather.resultsRemoved ? ', results removed to make room' : '')], ['client', gather.client],
          ...(gather.sources ?? []).map(source => [`${source.use} from`, source.state === 'deleted' ? `${source.id} (deleted)` : link('gathers', source.id)]),
          ...(gather.consumers ?? []).map(id => ['used by', link('gathers', id)]),
          gather.cacheDifference && ['not reused', gather.cacheDifference]].filter(Boolean).map(([term, text]) => [h('dt', null, term), h('dd', null, text)])),
        [...gather.waiting ?? [], ...gather.sourceWarnings ?? [], ...gather.checkpointWarnings ?? []].map(reason => h('p', { class: 'watch' }, reason)),
        gather.failures.map(failure => [h('p', { class: 'bad' }, [[failure.shard != null && nameOf(failure.shard), failure.node && `on ${failure.node}`].filter(Boolean).join(' '), failure.error].filter(Boolean).join(': ')), failure.stderr && h('pre', null, failure.stderr)]),
        gather.stderrWithheld && h('p', { class: 'faint' }, 'Standard error is only for the job’s owner, and for the permission pods.'),
      ];
    });
  };
  return { element, draw };
}

const stored = gather => (gather.resultsRemoved ? ', results removed' : gather.storedBytes ? `, ${bytes(gather.storedBytes)} stored` : '');

/** The list of jobs beside the large timeline. */
export function drawGathers(element) {
  const gathers = (known.gathers?.gathers ?? []).slice(-60).reverse();
  redraw(element, gathers.map(gather => [gather.id, gather.state, gather.held, gather.shards, gather.retried, gather.hedged, awaited(gather), stored(gather)]), () => (gathers.length ? gathers.map(gather => h('a', { class: `card ${{ running: 'watch', succeeded: 'good', cancelled: 'done' }[gather.state] ?? 'bad'}`, href: `#/gathers/${encodeURIComponent(gather.id)}` },
    h('b', null, gather.id), h('span', null, `${progress(gather)}${gather.retried ? `, ${count(gather.retried)} retried` : ''}${gather.hedged ? `, ${count(gather.hedged)} copied` : ''}${stored(gather)}`), h('code', null, gather.leaf)))
    : h('p', { class: 'empty' }, 'No job yet. Begin one: ', h('code', null, "seq 1000 | coterie scatter --leaf 'sleep 0.1; wc -l' --lines 10"))));
}

