// Why an ended job took its time: its shards by node and by duration, from their stored results, and the stages around it.
import { bytes, count, h, link, plural, redraw, span } from './dom.js';
import { ask, known } from './feed.js';

const SLOWEST = 12;
/** The most rows in the lane of one node, and the most bars in all lanes. */
const [ROWS, BARS] = [8, 1500];
const STAGES = 20;

export const shardName = ({ shard, input }) => `shard ${shard}${input ? ` (${input})` : ''}`;

/** A bar that begins at `from` and is `length` long, both as parts of the row's width. */
function bar(from, length, kind, title) {
  const element = h('i', { class: kind, title });
  Object.assign(element.style, { left: `${from * 100}%`, width: `${length * 100}%` });
  return element;
}

const colourOf = shard => (shard.state === 'done' ? 'kind0' : 'failed');

/**
 * Lays each node's shards end to end, in the order in which shards are given out. A result has no start time, so a node gets the fewest
 * rows in which its shards fit into the job's time.
 */
function lanes(shards, took) {
  const byNode = new Map();
  for (const shard of shards) {
    if (!byNode.has(shard.node)) byNode.set(shard.node, []);
    byNode.get(shard.node).push(shard);
  }
  return [...byNode].sort(([a], [b]) => a.localeCompare(b, 'en', { numeric: true })).map(([node, own]) => {
    const rows = [];
    for (const shard of own) {
      let row = rows.reduce((best, row) => (row.end < best.end ? row : best), rows[0]);
      if (!row || row.end + shard.milliseconds > took) rows.push(row = { end: 0, bars: [] });
      row.bars.push({ shard, from: row.end });
      row.end += shard.milliseconds;
    }
    return { node, rows };
  });
}

function drawTimeline(ran, took) {
  const isDense = ran.length > BARS;
  const strip = ({ end, bars }) => h('div', { class: 'strip' }, isDense ? bar(0, end / took, 'kind0', plural(bars.length, 'shard'))
    : bars.map(({ shard, from }) => bar(from / took, shard.milliseconds / took, colourOf(shard), `${shardName(shard)}: ${span(shard.milliseconds)}`)));
  return [
    h('h3', null, 'Timeline'),
    h('div', { class: 'lanes' }, lanes(ran, took).map(({ node, rows }) => [h('span', null, node),
      h('div', null, rows.slice(0, ROWS).map(strip), rows.length > ROWS && h('span', { class: 'faint' }, `and ${plural(rows.length - ROWS, 'more row')}`))]),
    h('span'), h('div', { class: 'ends faint' }, h('span', null, '0'), h('span', null, span(took)))),
    h('p', { class: 'faint' }, 'Each shard’s last attempt, laid end to end on its node. The rest of a row went into waiting, setup, transfers, earlier attempts and the merge.'),
  ];
}

function drawShards({ total, shards }, gather) {
  const ran = shards.filter(shard => shard.attempts > 0 && shard.node);
  const reused = shards.filter(shard => shard.attempts === 0 && shard.state === 'done').length;
  const notes = [reused > 0 && `${plural(reused, 'shard')} came from the cache.`, shards.length < total && `Only ${count(shards.length)} of ${plural(total, 'shard')} were read.`,
    shards[0]?.input === null && 'Rows and file names are shown only with a credential that may read the results.',
    gather.run > 1 && 'The job’s time is that of its last retry, but the shards are those of all runs.'].filter(Boolean).map(text => h('p', { class: 'faint' }, text));
  if (!ran.length) return notes;
  const sorted = ran.toSorted((a, b) => b.milliseconds - a.milliseconds);
  const longest = Math.max(1, sorted[0].milliseconds);
  return [
    h('h3', null, 'Shards by duration'),
    h('p', null, `The slowest took ${span(sorted[0].milliseconds)}, the median ${span(sorted[sorted.length >> 1].milliseconds)}, and the job ${span(gather.milliseconds)}.`),
    h('ol', { class: 'slowest' }, sorted.slice(0, SLOWEST).map(shard => h('li', null,
      h('div', { class: 'ends' }, h('span', { class: shard.state === 'done' ? null : 'bad' }, shardName(shard)),
        h('span', { class: 'faint' }, [shard.node, shard.attempts > 1 && `${shard.attempts} attempts`, shard.peakMemoryBytes > 0 && bytes(shard.peakMemoryBytes), span(shard.milliseconds)].filter(Boolean).join(' · '))),
      h('div', { class: 'strip' }, bar(0, shard.milliseconds / longest, colourOf(shard)))))),
    sorted.length > SLOWEST && h('p', { class: 'faint' }, `and ${count(sorted.length - SLOWEST)} faster`),
    drawTimeline(ran, Math.max(longest, gather.milliseconds)), notes,
  ];
}

/** The job with all kept jobs that it builds on, and that build on it, oldest first. */
function stagesOf(gather) {
  const all = known.gathers.gathers;
  const byID = new Map(all.map(other => [other.id, other]));
  const reach = next => {
    const found = new Set([gather]);
    for (const stage of found) for (const id of next(stage)) if (byID.has(id)) found.add(byID.get(id));
    return found;
  };
  const before = reach(stage => (stage.sources ?? []).filter(source => source.state !== 'deleted').map(source => source.id));
  const after = reach(stage => stage.consumers ?? []);
  return all.filter(other => before.has(other) || after.has(other));
}

function drawStages(element, gather) {
  const all = gather ? stagesOf(gather) : [];
  const first = Math.max(0, Math.min(all.indexOf(gather) - STAGES / 2, all.length - STAGES));
  const stages = all.slice(first, first + STAGES);
  const longest = Math.max(1, ...stages.map(stage => stage.milliseconds));
  redraw(element, stages.map(stage => [stage.id, stage.state, span(stage.milliseconds)]), () => stages.length > 1 && [
    h('h3', null, 'Stages'),
    h('ol', { class: 'stages' }, stages.map(stage => h('li', null,
      h('div', { class: 'ends' }, stage === gather ? h('b', null, stage.id) : link('gathers', stage.id), h('span', { class: 'faint' }, `${stage.state} · ${span(stage.milliseconds)}`)),
      h('div', { class: 'strip' }, bar(0, stage.milliseconds / longest, stage.state === 'failed' ? 'failed' : stage === gather ? 'kind0' : 'other'))))),
    all.length > stages.length && h('p', { class: 'faint' }, `and ${plural(all.length - stages.length, 'more stage')}`),
  ]);
}

/** The part of a job's panel with its stages and its shards' times. `onRead` is called when `inputOf` knows more. */
export function jobTimings(name, onRead) {
  const [stages, times] = [h('div'), h('div')];
  let [shown, dueAt, inputs] = [null, 0, new Map()];
  const read = async (gather, run) => {
    const answer = await ask(`/v1/gathers/${encodeURIComponent(name)}/timings`, 25000).catch(error => ({ error: error.message }));
    if (shown !== run) return;
    if (answer.error) dueAt = Date.now() + 10000;
    inputs = new Map(answer.shards?.map(({ shard, input }) => [shard, input]));
    redraw(times, [run, answer.error], () => (answer.error ? h('p', { class: 'watch' }, `The times of its shards cannot be read: ${answer.error}`) : drawShards(answer, gather)));
    onRead();
  };
  const draw = gather => {
    drawStages(stages, gather);
    const run = gather?.durable && gather.state !== 'running' ? `${gather.submittedAt} ${gather.run} ${gather.milliseconds}` : null;
    if (run === shown && Date.now() < dueAt) return;
    [shown, dueAt] = [run, Infinity];
    if (run) read(gather, run); else redraw(times, 'none', () => null);
  };
  return { element: h('div', { class: 'timings' }, times, stages), draw, inputOf: shard => inputs.get(shard) };
}
