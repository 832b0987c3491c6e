// What a scatter job has used, and what its running shards use and write.
import { bytes, count, h, redraw, span } from './dom.js';
import { ask, known } from './feed.js';
import { cores, percent, usageLine } from './usage.js';

function totals(usage) {
  const line = (used, reserved, share) => (used == null ? 'unknown' : reserved == null ? `${used}, none reserved` : `${used}, ${percent(share)} of the ${reserved} reserved`);
  const text = (value, form) => (value == null ? null : form(value));
  return [
    usage.leaves > 0 && h('dl', null,
      h('dt', null, 'CPU'), h('dd', null, line(text(usage.cores, n => `${cores(n)} cores for each leaf on average`), text(usage.reservedCores, cores), usage.cpuShare)),
      h('dt', null, 'memory'), h('dd', null, line(text(usage.peakMemoryBytes, n => `at most ${bytes(n)} in one leaf`), text(usage.reservedMemoryBytes, bytes), usage.memoryShare))),
    usage.unknown.map(({ node, reason }) => h('p', { class: 'watch' }, `Unknown${node ? ` for ${node}` : ''}: ${reason}.`)),
    !usage.leaves && !usage.unknown.length && h('p', { class: 'faint' }, 'No leaf has run.'),
  ];
}

/**
 * The part of a panel that asks for a job's usage and running shards, for as long as it is drawn.
 * @param {number} [only] Shows this shard alone, and no totals.
 */
export function jobActivity(name, only) {
  const [used, running] = [h('div', { class: 'used' }), h('div', { class: 'running' })];
  const path = `/v1/gathers/${encodeURIComponent(name)}`;
  let [dueAt, lastState] = [0, null];
  const read = async isRunning => {
    const usage = await ask(`${path}/usage`, 6000).catch(error => ({ shards: [], unknown: [{ reason: error.message }] }));
    if (only == null) redraw(used, { ...usage, shards: null }, () => [h('h3', null, 'Usage'), totals(usage)]);
    const answer = isRunning ? await ask(`${path}/stderr`, 6000).catch(error => ({ shards: [], error: error.message })) : { shards: [] };
    const rows = answer.shards.filter(({ shard }) => only == null || shard === only).map(({ shard, attempt, node, milliseconds, stderr }) => [
      `shard ${shard}${attempt > 1 ? `, attempt ${attempt}` : ''} on ${node}: ${milliseconds == null ? 'its leaf does not answer' : `runs for ${span(milliseconds)}`}`,
      usageLine(usage.shards.find(pod => pod.shard === shard && pod.node === node)), stderr]);
    const more = only == null ? answer.total - rows.length : 0;
    if (redraw(running, [rows, answer.error, more], () => (rows.length > 0 || answer.error) && [
      h('h3', null, only != null ? 'Now' : answer.stderrWithheld ? 'Running shards' : 'Running shards, and the end of their standard error'), answer.error && h('p', { class: 'watch' }, answer.error),
      rows.map(([title, figures, stderr]) => [h('p', null, title, h('br'), h('span', { class: 'faint' }, figures)), stderr ? h('pre', null, stderr) : null]),
      more > 0 && h('p', { class: 'faint' }, `and ${count(more)} that began later: use gather logs`),
    ])) for (const text of running.querySelectorAll('pre')) text.scrollTop = text.scrollHeight;
  };
  const draw = async () => {
    const state = known.gathers?.gathers.find(gather => gather.id === name)?.state;
    element.hidden = !state;
    if (!state || dueAt === Infinity || (Date.now() < dueAt && state === lastState)) return;
    [dueAt, lastState] = [Infinity, state];
    await read(state === 'running');
    dueAt = Date.now() + (state === 'running' ? 1500 : 10000);
  };
  const element = h('div', null, used, running);
  return { element, draw };
}
