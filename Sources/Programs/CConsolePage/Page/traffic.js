// The rate, latency and missing shards of standing services in the last minute.
import { count, h, link, list, redraw, span } from './dom.js';
import { ask } from './feed.js';

const HEADS = ['name', 'requests /s', 'median', '99th percentile', 'partial', 'failed', 'missing shards', 'roots'];

/** Each question makes the node ask others, so the page asks only while it shows a standing service. */
const read = { items: [], problem: '' };
let askedAt = 0;

async function refresh() {
  if (Date.now() - askedAt < 2000) return;
  askedAt = Infinity;
  try {
    Object.assign(read, { items: (await ask('/v1/traffic', 4000)).items, problem: '' });
  } catch (error) {
    Object.assign(read, { items: [], problem: error.message });
  }
  askedAt = Date.now();
}

const isStanding = service => service.spec.selector?.['coterie.internal/role'] === 'root';

function row({ name, roots, reportingRoots, requests, requestsPerSecond: rate, p50Milliseconds, p99Milliseconds, partial, failed, missingShards }) {
  const cell = (text, tone) => h('td', { class: tone }, reportingRoots ? text : '–');
  const share = n => (n ? `${Math.max(1, Math.round(100 * n / requests))} %` : '0');
  return h('tr', null, h('td', null, link('services', name)), cell(rate < 10 ? rate.toFixed(2) : count(rate)), cell(span(p50Milliseconds)), cell(span(p99Milliseconds)),
    cell(share(partial), partial > 0 && 'watch'), cell(share(failed), failed > 0 && 'bad'),
    cell(missingShards.length ? list(missingShards.map(({ shard, answers }) => `shard ${shard} (${share(answers)})`)) : 'none', missingShards.length > 0 && 'watch'),
    h('td', { class: reportingRoots < roots && 'watch' }, reportingRoots < roots ? `${count(reportingRoots)} of ${count(roots)} report` : count(roots)));
}

/** `draw` gets the Services that the view shows. The element is hidden while none of them belongs to a standing service. */
export function trafficTable() {
  const table = h('div', { class: 'table traffic' });
  const element = h('div', { hidden: true }, h('div', { class: 'title' }, h('h2', null, 'Standing services'), h('span', { class: 'faint' }, 'in the last minute')), table);
  const draw = services => {
    const names = new Set(services.filter(isStanding).map(service => service.metadata.name));
    element.hidden = !names.size;
    if (element.hidden) return;
    refresh();
    const items = read.items.filter(item => names.has(item.name));
    redraw(table, [items, read.problem], () => (read.problem ? h('p', { class: 'watch' }, read.problem) : h('table', null, h('tr', null, HEADS.map(head => h('th', null, head))), items.map(row))));
  };
  return { element, draw };
}
