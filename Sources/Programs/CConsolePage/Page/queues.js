// Tubes over time: what waits, what is worked on, how fast it goes, and how old the next job is.
import { bytes, colour, count, h, onTheme, plural, prepare, redraw, span } from './dom.js';
import { buriedJobs } from './buried.js';
import { command, drawCommands } from './commands.js';
import { asOf, ask, keep, known, on } from './feed.js';

const HOUR = 3600000;
/** Of the last minutes every reading is kept, and of the rest of the hour one in each step, as the node does. */
const [RECENT, STEP] = [300000, 10000];
const THINNED_AT = 1000;
const FIELDS = ['ready', 'reserved', 'delayed', 'buried', 'waiting', 'puts', 'deletes'];

/** By tube, and '' for all together: {at: [], ready: [], …, putRate, deleteRate}. */
export const history = new Map();

const listsOf = past => Object.keys(past).filter(key => Array.isArray(past[key]));

function thin(past) {
  const end = past.at.at(-1);
  const isKept = past.at.map((at, i) => end - at < RECENT || (end - at < HOUR && Math.floor(at / STEP) !== Math.floor(past.at[i - 1] / STEP)));
  for (const key of listsOf(past)) past[key] = past[key].filter((_, i) => isKept[i]);
}

function note(name, at, tube, into = history) {
  let past = into.get(name);
  if (!past) {
    past = { at: [], putRates: [], deleteRates: [] };
    for (const field of FIELDS) past[field] = [];
    into.set(name, past);
  }
  const before = past.at.at(-1);
  const seconds = before ? (at - before) / 1000 : 0;
  // After a change of the node that answers, or a tube that began anew, a counter may be lower.
  const rate = field => (seconds ? Math.max(0, tube[field] - past[field].at(-1)) / seconds : 0);
  past.putRates.push(rate('puts'));
  past.deleteRates.push(rate('deletes'));
  past.at.push(at);
  for (const field of FIELDS) past[field].push(tube[field] ?? 0);
  past.age = tube.nextAgeMilliseconds;
  if (past.at.length > THINNED_AT) thin(past);
}

let hasEarlier = false;

/** Puts the node's record of the last hour before the readings of this page. */
async function readEarlier() {
  hasEarlier = true;
  const answer = await ask('/v1/history/queues', 6000).catch(error => { hasEarlier = !!error.answered; });
  if (!answer) return;
  const [now, earlier] = [Date.now(), new Map()];
  for (const { name, rows } of [{ name: '', rows: answer.total }, ...answer.tubes]) {
    const first = history.get(name)?.at[0] ?? Infinity;
    for (const row of rows) if (now - row[0] < first) note(name, now - row[0], Object.fromEntries(answer.columns.map((column, i) => [column, row[i]])), earlier);
  }
  for (const [name, past] of earlier) {
    const later = history.get(name);
    if (later) for (const key of listsOf(past)) later[key] = [...past[key], ...later[key]];
    else history.set(name, past);
  }
}

on('queues', () => {
  const at = known.at.queues;
  const sum = Object.fromEntries(FIELDS.map(field => [field, 0]));
  let age = null;
  for (const tube of known.queues.tubes) {
    note(tube.name, at, tube);
    for (const field of FIELDS) sum[field] += tube[field] ?? 0;
    if (tube.nextAgeMilliseconds != null) age = Math.max(age ?? 0, tube.nextAgeMilliseconds);
  }
  note('', at, { ...sum, nextAgeMilliseconds: age });
  if (!hasEarlier) readEarlier();
});

keep('queues', () => [...history].slice(0, 300), past => { for (const [name, tube] of past) history.set(name, tube); });

/** The present rate: the mean of the last readings. */
export function rates(name) {
  const past = history.get(name);
  const mean = list => { const last = list.slice(-3); return last.reduce((a, b) => a + b, 0) / Math.max(1, last.length); };
  return past ? { puts: mean(past.putRates), deletes: mean(past.deleteRates) } : { puts: 0, deletes: 0 };
}

const perSecond = n => (n < 0.05 ? '0' : n < 10 ? n.toFixed(1) : count(n));

let longest = HOUR;

/** Switches all queue charts between the last hour and the last minutes. */
export function rangeButton() {
  const label = () => (longest === HOUR ? 'show 5 min' : 'show 1 h');
  const button = h('button', { type: 'button', onclick: () => { longest = longest === HOUR ? RECENT : HOUR; button.textContent = label(); } }, label());
  return button;
}

/** How much of the past is shown: at least a minute, and as much as is known. */
const seconds = () => { const past = history.get('')?.at; return past?.length ? Math.min(longest / 1000, Math.max(60, Math.ceil((past.at(-1) - past[0]) / 30000) * 30)) : 60; };

/** Areas of what is in a tube, on top of each other. */
export function drawAreas(canvas, name, height, { isSmall = false, width: given } = {}) {
  if (!given && !canvas.clientWidth) return;
  const { context: c, width } = prepare(canvas, height, given);
  const past = history.get(name);
  if (!past) return;
  const end = past.at.at(-1);
  const length = seconds() * 1000;
  const from = end - length;
  const first = Math.max(0, past.at.findIndex(at => at >= from));
  const layers = [['reserved', colour('kind0')], ['ready', colour('ready')], ['delayed', colour('quiet')], ['buried', colour('bad')]];
  let most = 1;
  for (let i = first; i < past.at.length; i++) most = Math.max(most, layers.reduce((sum, [field]) => sum + past[field][i], 0));
  const [top, room] = [isSmall ? 1 : 16, height - (isSmall ? 2 : 34)];
  const x = at => ((at - from) / length) * width;
  const y = n => top + room - (n / most) * room;
  const base = past.at.map(() => 0);
  for (const [field, fill] of layers) {
    c.beginPath();
    c.moveTo(x(past.at[first]), y(base[first]));
    for (let i = first; i < past.at.length; i++) c.lineTo(x(past.at[i]), y(base[i] + past[field][i]));
    for (let i = past.at.length - 1; i >= first; i--) {
      c.lineTo(x(past.at[i]), y(base[i]));
      base[i] += past[field][i];
    }
    c.fillStyle = fill;
    c.globalAlpha = 0.85;
    c.fill();
  }
  c.globalAlpha = 1;
  if (isSmall) return;
  c.strokeStyle = colour('line');
  c.fillStyle = colour('faint');
  c.font = '12px system-ui, sans-serif';
  c.beginPath();
  c.moveTo(0, y(0) + 0.5);
  c.lineTo(width, y(0) + 0.5);
  c.stroke();
  c.fillText(plural(most, 'job'), 0, 10);
  c.fillText(`${span(length)} ago`, 0, height - 5);
  c.textAlign = 'right';
  c.fillText('now', width, height - 5);
  c.textAlign = 'left';
}

/** Lines of puts and deletes a second. */
function drawRates(canvas, name, height) {
  if (!canvas.clientWidth) return;
  const { context: c, width } = prepare(canvas, height);
  const past = history.get(name);
  if (!past) return;
  const end = past.at.at(-1);
  const length = seconds() * 1000;
  const from = end - length;
  const first = Math.max(0, past.at.findIndex(at => at >= from));
  let most = 1;
  for (let i = first; i < past.at.length; i++) most = Math.max(most, past.putRates[i], past.deleteRates[i]);
  const x = at => ((at - from) / length) * width;
  const y = n => 16 + (height - 20) * (1 - n / most);
  for (const [list, stroke] of [[past.putRates, colour('ready')], [past.deleteRates, colour('kind0')]]) {
    c.beginPath();
    for (let i = first; i < past.at.length; i++) c.lineTo(x(past.at[i]), y(list[i]));
    c.strokeStyle = stroke;
    c.lineWidth = 1.5;
    c.stroke();
  }
  c.fillStyle = colour('faint');
  c.font = '12px system-ui, sans-serif';
  c.fillText(`${perSecond(most)} a second`, 0, 10);
}

const ROW = 44;

/** The list of all tubes. Only the rows on the screen are in the page, so that 1,000 tubes cost no more than 20. */
export class QueueView {
  constructor(choose) {
    this.choose = choose;
    this.filter = '';
    this.order = 'name';
    this.total = h('canvas');
    this.rows = h('div', { class: 'rows' });
    this.body = h('div', { class: 'scroll', onscroll: () => this.draw(true) }, this.rows);
    this.head = h('div', { class: 'row head' }, ...[['name', 'tube'], ['', 'lately'], ['ready', 'ready'], ['reserved', 'reserved'], ['delayed', 'delayed'], ['buried', 'buried'],
      ['waiting', 'idle workers'], ['puts', 'in /s'], ['deletes', 'done /s'], ['age', 'next job is']].map(([field, text]) =>
      field ? h('button', { type: 'button', 'data-by': field, onclick: () => { this.order = field; this.draw(); } }, text) : h('span', null, text)));
    this.when = h('span', { class: 'as-of' });
    this.number = h('span', { class: 'faint' });
    this.element = h('section', { class: 'panel' },
      h('div', { class: 'title' }, h('h1', null, 'Queues'), this.number, h('div', { class: 'grow' }),
        h('input', { type: 'search', placeholder: 'Filter tubes', 'aria-label': 'Filter tubes', oninput: event => { this.filter = event.target.value; this.body.scrollTop = 0; this.draw(); } }), rangeButton(), this.when),
      this.total, legend(), this.head, this.body);
    this.close = onTheme(() => { this.isRestyled = true; this.draw(); this.isRestyled = false; });
  }

  draw(isScrolled = false) {
    if (!known.queues) return;
    if (!isScrolled) {
      this.when.textContent = asOf('queues');
      drawAreas(this.total, '', 130);
    }
    const value = tube => ({ name: 0, puts: rates(tube.name).puts, deletes: rates(tube.name).deletes, age: tube.nextAgeMilliseconds ?? -1 })[this.order] ?? tube[this.order];
    const tubes = known.queues.tubes.filter(tube => tube.name.includes(this.filter));
    if (this.order !== 'name') tubes.sort((a, b) => value(b) - value(a) || a.name.localeCompare(b.name));
    this.number.textContent = tubes.length === known.queues.tubes.length ? plural(tubes.length, 'tube') : `${count(tubes.length)} of ${plural(known.queues.tubes.length, 'tube')}`;
    for (const button of this.head.querySelectorAll('button')) button.classList.toggle('on', button.dataset.by === this.order);
    this.rows.style.height = `${tubes.length * ROW}px`;
    const first = Math.max(0, Math.floor(this.body.scrollTop / ROW) - 2);
    const size = Math.ceil(this.body.clientHeight / ROW) + 5;
    while (this.rows.children.length > size) this.rows.lastChild.remove();
    while (this.rows.children.length < size) this.rows.append(this.row());
    // A tube keeps its row while it is on the screen: scrolling draws only what comes into sight.
    const width = this.rows.children[0].children[1].clientWidth || 100;
    for (let i = first; i < first + size; i++) this.drawRow(this.rows.children[i % size], tubes[i], i, width);
    if (!tubes.length) this.number.textContent = 'no tube. Put a job: echo hello | coterie queue put mail';
  }

  drawRow(row, tube, i, width) {
    row.hidden = !tube;
    if (!tube || (row.tube === tube && row.place === i && !this.isRestyled)) return;
    if (row.place !== i) row.style.transform = `translateY(${i * ROW}px)`;
    Object.assign(row, { tube, place: i, href: `#/queues/${encodeURIComponent(tube.name)}` });
    const { puts, deletes } = rates(tube.name);
    const texts = [tube.name, null, count(tube.ready), count(tube.reserved), count(tube.delayed), count(tube.buried), count(tube.waiting), perSecond(puts), perSecond(deletes),
      tube.nextAgeMilliseconds == null ? '–' : `${span(tube.nextAgeMilliseconds)} old`];
    texts.forEach((text, j) => { if (text != null && row.children[j].textContent !== text) row.children[j].textContent = text; });
    row.children[5].classList.toggle('bad', tube.buried > 0);
    drawAreas(row.children[1], tube.name, 30, { isSmall: true, width });
  }

  row() {
    return h('a', { class: 'row' }, h('b'), h('canvas'), ...Array.from({ length: 8 }, () => h('span')));
  }
}

const legend = () => h('p', { class: 'legend' }, h('span', null, h('i', { class: 'bar ready' }), 'ready'), h('span', null, h('i', { class: 'bar' }), 'reserved'),
  h('span', null, h('i', { class: 'bar quiet' }), 'delayed'), h('span', null, h('i', { class: 'bar bad' }), 'buried'));

/** The settings that limit something, under the names of `queue set`. */
function settingRows(settings) {
  const texts = { 'max-attempts': count, 'max-jobs': count, 'max-bytes': bytes, 'job-size': bytes, backoffMilliseconds: span, dedupeWindowMilliseconds: span };
  const names = { backoffMilliseconds: 'backoff', dedupeWindowMilliseconds: 'dedupe-window' };
  return Object.entries(texts).filter(([key]) => settings[key]).map(([key, text]) => [h('dt', null, names[key] ?? key), h('dd', null, text(settings[key]))]);
}

/** The first jobs of each state. Buried ones have a list of their own. */
function jobRows(jobs) {
  return jobs.filter(job => job.state !== 'buried').map(job => [h('dt', null, `job ${job.id}`),
    h('dd', null, [job.state, `${span(job.ageMilliseconds)} old`, job.attempts && plural(job.attempts, 'attempt'), job.state === 'delayed' && `due in ${span(job.leftMilliseconds)}`,
      (job.pod ?? job.node) && `at ${job.pod ?? job.node}`, job.failure?.reason].filter(Boolean).join(', '))]);
}

/** One tube, for the panel of details. */
export function tubeDetails(name) {
  const commands = h('div');
  const areas = h('canvas');
  const lines = h('canvas');
  const figures = h('dl');
  const settings = h('dl');
  const jobs = h('dl');
  const buried = buriedJobs(name);
  const element = h('div', null, h('h2', null, name), h('p', { class: 'faint' }, 'tube'), areas, legend(), buried.element, h('h3', null, 'Jobs that come and are done'), lines, figures,
    h('h3', null, 'Settings'), settings, h('h3', null, 'First ready, reserved and delayed jobs'), jobs, commands);
  let askedAt = 0;
  const read = async () => {
    if (Date.now() - askedAt < 1000) return;
    // One question at a time, also while the cluster has no leader.
    askedAt = Infinity;
    try {
      const path = `/v1/queues/${encodeURIComponent(name)}`;
      const set = (await ask(`${path}/settings`, 3000)).settings;
      redraw(settings, set, () => settingRows(set));
      const list = (await ask(`${path}/jobs/all/10`, 3000)).jobs;
      redraw(jobs, list, () => jobRows(list));
    } catch (error) {
      redraw(jobs, error.message, () => [h('dt', null, 'unknown'), h('dd', null, error.message)]);
    }
    askedAt = Date.now();
  };
  const draw = () => {
    const tube = known.queues?.tubes.find(tube => tube.name === name);
    drawCommands(commands, Boolean(tube), () => [command`queue stats ${name}`, command`queue peek ${name}`, command`queue jobs ${name}`, command`queue kick ${name}`, command`queue pause ${name} 1m`, command`work ${name} -- ./handle`]);
    buried.draw(tube?.buried ?? 0);
    if (!tube) return redraw(figures, 'gone', () => [h('dt', null, 'state'), h('dd', null, 'there is no such tube now')]);
    read();
    drawAreas(areas, name, 130);
    drawRates(lines, name, 80);
    const { puts, deletes } = rates(name);
    redraw(figures, [tube, perSecond(puts), perSecond(deletes)], () => [
      ['ready', count(tube.ready)], ['reserved', count(tube.reserved)], ['delayed', count(tube.delayed)], ['buried', count(tube.buried)], ['workers that wait', count(tube.waiting)],
      ['in', `${perSecond(puts)} a second, ${count(tube.puts)} in all`], ['done', `${perSecond(deletes)} a second, ${count(tube.deletes)} in all`],
      ['next job', tube.nextAgeMilliseconds == null ? 'none is ready' : `${span(tube.nextAgeMilliseconds)} old`],
    ].map(([term, text]) => [h('dt', null, term), h('dd', null, text)]));
  };
  return { element, draw };
}
