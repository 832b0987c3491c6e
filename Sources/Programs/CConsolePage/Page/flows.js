// What the supplied containers and the Services have taken, delivered and dropped.
import { count, h, link, redraw } from './dom.js';
import { ask } from './feed.js';

const HEADS = ['of', 'flow', 'taken', 'delivered', 'filtered', 'failed', 'waiting', 'last error'];
const COUNTS = ['taken', 'delivered', 'filtered', 'failed', 'waiting', 'unreadBytes'];
const ROWS = 100;

/** Each question makes the node ask all others, and the counts change only every five seconds. */
const read = { items: [], unknown: [] };
let askedAt = 0;

async function refresh() {
  if (Date.now() - askedAt < 5000) return;
  askedAt = Infinity;
  Object.assign(read, await ask('/v1/flows', 4000).catch(() => ({ items: [], unknown: [] })));
  askedAt = Date.now();
}

/** Adds up what the nodes have counted for a Service. Flows in trouble come first. */
function merged(items) {
  const flows = new Map();
  for (const item of items) {
    const key = [item.object.kind, item.object.name, item.container, item.name].join('\n');
    const known = flows.get(key);
    const sums = COUNTS.map(name => [name, item[name] + (known?.[name] ?? 0)]);
    flows.set(key, { ...(known?.trouble || known?.lastError && !item.trouble ? known : item), ...Object.fromEntries(sums) });
  }
  return [...flows.values()].sort((a, b) => !!b.trouble - !!a.trouble || a.object.name.localeCompare(b.object.name));
}

function row({ object, container, name, unit, taken, delivered, filtered, failed, waiting, unreadBytes, lastError, blocker, trouble }) {
  const tone = trouble && (trouble.kind === 'growingBacklog' ? 'watch' : 'bad');
  return h('tr', null, h('td', null, object.kind === 'Service' ? ['Service ', link('services', object.name)] : [link('pods', object.name), container && ` ${container}`]),
    h('td', null, name), h('td', null, `${count(taken)} ${unit}`), h('td', null, count(delivered)), h('td', null, count(filtered)), h('td', { class: failed > 0 && tone }, count(failed)),
    h('td', null, count(waiting) + (unreadBytes ? ` + ${count(unreadBytes)} bytes` : '')), h('td', { class: `said ${tone || 'faint'}` }, trouble?.cause ?? blocker ?? lastError ?? ''));
}

/** `draw` gets the text of the view's filter. The element is hidden while no flow matches it. */
export function flowTable() {
  const table = h('div', { class: 'table flows' });
  const note = h('span', { class: 'faint' });
  const element = h('div', { hidden: true }, h('div', { class: 'title' }, h('h2', null, 'Flows'), note), table);
  const draw = filter => {
    refresh();
    const flows = merged(read.items.filter(item => item.object.name.includes(filter)));
    element.hidden = !flows.length;
    note.textContent = ['since each container started', read.unknown.length && `without ${read.unknown.join(', ')}`, flows.length > ROWS && `the first ${ROWS}`].filter(Boolean).join(' · ');
    redraw(table, flows, () => h('table', null, h('tr', null, HEADS.map(head => h('th', null, head))), flows.slice(0, ROWS).map(row)));
  };
  return { element, draw };
}
