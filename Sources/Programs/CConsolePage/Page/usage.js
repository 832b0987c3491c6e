// CPU, memory and throttling of nodes and pods, and the last hour of the nodes. They are read only while they are shown.
import { bytes, colour, count, h, link, prepare, redraw, span } from './dom.js';
import { ask, known } from './feed.js';

const HOUR = 3600000;
/** A node records a point every 10 s. The line is broken where several are missing. */
const GAP = 35000;
const ROWS = 24;

/** By the name of the node. The history has [time, cores, bytes]. */
let [nodes, history] = [new Map(), new Map()];
let failure = 'not measured yet';
let [dueAt, historyDueAt] = [0, 0];

/** Asks one question at a time. Every node answers it, so a large cluster is asked less often. */
async function refresh() {
  if (Date.now() < dueAt) return;
  dueAt = Infinity;
  try {
    const answer = await ask('/v1/usage', 6000);
    nodes = new Map(answer.nodes.map(node => [node.name, { ...node, pods: new Map((node.pods ?? []).map(pod => [pod.name, pod])) }]));
    failure = null;
    if (Date.now() >= historyDueAt) {
      historyDueAt = Date.now() + 30000 + 500 * nodes.size;
      const past = await ask('/v1/history/nodes', 6000).catch(() => null);
      // A node that does not answer keeps the line that it had.
      for (const { name, rows } of past?.nodes ?? []) if (rows) history.set(name, rows.map(([age, ...values]) => [Date.now() - age, ...values]));
      if (!past) historyDueAt = 0;
    }
    for (const [name, node] of nodes) history.set(name, [...history.get(name) ?? [], [Date.now(), node.cpu, node.memoryBytes]].filter(([at]) => at > Date.now() - HOUR));
  } catch (error) {
    [nodes, failure] = [new Map(), error.message];
  }
  dueAt = Date.now() + Math.max(1500, 50 * nodes.size);
}

function nodeUsage(name) {
  refresh();
  return nodes.get(name) ?? { unknown: failure ?? 'not measured yet' };
}

/** Null for a pod without processes. */
export function podUsage(pod) {
  if (!pod.spec.nodeName || ['Succeeded', 'Failed'].includes(pod.status.phase)) return null;
  const node = nodeUsage(pod.spec.nodeName);
  return node.unknown ? { unknown: node.unknown } : node.pods.get(pod.metadata.name) ?? null;
}

export const percent = share => `${Math.round(share * 100)}%`;
export const cores = n => (n && Number.isInteger(n) ? String(n) : n.toFixed(2));
const part = (value, whole, text) => (value == null ? 'unknown' : whole == null ? text(value) : `${text(value)} of ${text(whole)}`);
const cpuText = usage => part(usage.cpu, usage.cpuLimit ?? usage.machineCores, cores);
const memoryText = usage => part(usage.memoryBytes, usage.memoryLimitBytes ?? usage.machineMemoryBytes, bytes);
const throttledText = usage => (usage.throttled != null ? percent(usage.throttled) : usage.unknown ? 'unknown' : '–');

/** The usage of a pod, a container or a shard in one line. */
export function usageLine(usage) {
  if (!usage) return '';
  if (usage.unknown) return `usage unknown: ${usage.unknown}`;
  return `CPU ${cpuText(usage)}, memory ${memoryText(usage)}${usage.throttled ? `, throttled ${percent(usage.throttled)}` : ''}`;
}

/** The time that all node charts show: as much as there is, from a minute to an hour. */
function shownTime() {
  const first = Math.min(...[...history.values()].map(points => points[0]?.[0] ?? Infinity));
  return Math.min(HOUR, Math.max(60000, Math.ceil((Date.now() - first) / 60000) * 60000));
}

/** Draws one column of a node's history. The top of the chart is all that the machine has. */
function drawChart(canvas, name, column, whole, height) {
  if (!canvas.clientWidth) return;
  const { context: c, width } = prepare(canvas, height);
  const points = (history.get(name) ?? []).filter(point => point[column] != null);
  const most = Math.max(whole ?? 0, ...points.map(point => point[column])) || 1;
  const [now, length] = [Date.now(), shownTime()];
  const x = at => width * (1 - (now - at) / length);
  c.fillStyle = colour('lane');
  c.fillRect(0, 0, width, height);
  c.beginPath();
  points.forEach(([at, ...values], i) => {
    if (!(at - points[i - 1]?.[0] < GAP)) c.moveTo(x(at), height);
    c.lineTo(x(at), height * (1 - values[column - 1] / most));
    if (!(points[i + 1]?.[0] - at < GAP)) c.lineTo(x(at), height);
  });
  c.fillStyle = colour(column === 1 ? 'kind0' : 'kind1');
  c.fill();
}

const diskText = node => part(node.diskFreeBytes, node.diskBytes, bytes);

/** The table of nodes in the overview. */
export function nodeTable() {
  const body = h('div', { class: 'table usage' });
  const range = h('span', { class: 'as-of' });
  const element = h('section', { class: 'panel full' }, h('div', { class: 'title' }, h('h2', null, 'Nodes'), h('div', { class: 'grow' }), range), body);
  const draw = () => {
    const names = [...new Set((known.members?.members ?? []).filter(member => member.state !== 'left').map(member => member.name))];
    const shown = names.slice(0, ROWS);
    redraw(body, names, () => [
      h('table', null, h('tr', null, ['node', 'CPU', '', 'memory', '', 'throttled', 'cores', 'GPUs', 'disk free'].map(head => h('th', null, head))),
        shown.map(name => h('tr', null, h('td', null, link('nodes', name), h('p', { class: 'watch' })), h('td'), h('td', null, h('canvas')), h('td'), h('td', null, h('canvas')), h('td'), h('td'), h('td'), h('td')))),
      names.length > ROWS && h('p', { class: 'faint' }, `and ${count(names.length - ROWS)} more: search for a node to see its charts`)]);
    shown.forEach((name, i) => {
      const node = nodeUsage(name);
      const [first, cpu, cpuChart, memory, memoryChart, ...rest] = body.firstChild.rows[i + 1].cells;
      const texts = [node.unknown ?? '', cpuText(node), memoryText(node), throttledText(node), part(node.cores, null, cores), part(node.gpus, null, count), diskText(node)];
      [first.lastChild, cpu, memory, ...rest].forEach((cell, j) => redraw(cell, texts[j], () => texts[j]));
      drawChart(cpuChart.firstChild, name, 1, node.machineCores ?? node.cores, 26);
      drawChart(memoryChart.firstChild, name, 2, node.machineMemoryBytes ?? node.memoryCapacityBytes, 26);
    });
    range.textContent = `the last ${span(shownTime())}`;
  };
  return { element, draw };
}

/** The charts and figures in a node's panel. */
export function nodeCharts(name) {
  const [cpu, memory, cpuChart, memoryChart, facts] = ['h3', 'h3', 'canvas', 'canvas', 'div'].map(tag => h(tag));
  const draw = () => {
    const node = nodeUsage(name);
    cpu.textContent = `CPU: ${cpuText(node)}`;
    memory.textContent = `Memory: ${memoryText(node)}`;
    drawChart(cpuChart, name, 1, node.machineCores ?? node.cores, 60);
    drawChart(memoryChart, name, 2, node.machineMemoryBytes ?? node.memoryCapacityBytes, 60);
    const rows = [['throttled', throttledText(node)], ['cores', part(node.cores, null, cores)], ['GPUs', part(node.gpus, null, count)], ['disk free', diskText(node)]];
    const note = node.unknown ? `Its usage is unknown: ${node.unknown}.` : `The whole machine in the last ${span(shownTime())}.`;
    redraw(facts, [rows, note], () => [h('p', { class: node.unknown ? 'watch' : 'faint' }, note), h('dl', null, rows.map(([term, text]) => [h('dt', null, term), h('dd', null, text)]))]);
  };
  return { element: h('div', null, cpu, cpuChart, memory, memoryChart, facts), draw };
}
