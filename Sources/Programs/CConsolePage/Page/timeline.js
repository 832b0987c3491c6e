// Work on a time axis, one lane for each node: shards, their copies and retries, and jobs of queues. Each attempt is a bar. Members that
// die and leaders that change are lines across all lanes, so that cause and consequence stand beside each other.
import { ask, events, keep, known, on, silentSince } from './feed.js';
import { bytes, clock, colour, count, h, kindOf, kinds, link, onTheme, plural, prepare, redraw, span } from './dom.js';
import { command } from './commands.js';

/** The page keeps this many bars, and drops the oldest beyond. */
const LIMIT = 60000;
/** The highest row. */
const ROW = 16;
const LANE = { label: 92, axis: 22, top: 16 };

/** Each bar: {key, kind: shard or job, group, node, pod, began, ended, outcome, …}. By start. */
let bars = [];
const byKey = new Map();
let isSorted = true;
let version = 0;
let packed = null;

/** Jobs of gathers whose attempts are read, with the number of the next piece. */
const sources = new Map();
let missed = 0;

function add(bar) {
  const old = byKey.get(bar.key);
  if (old) {
    // An answer with an older state of the bar may come late.
    if (old.ended == null) Object.assign(old, bar);
  } else {
    byKey.set(bar.key, bar);
    if (bars.length && bar.began < bars.at(-1).began) isSorted = false;
    bars.push(bar);
  }
}

function changed() {
  if (!isSorted) bars.sort((a, b) => a.began - b.began);
  isSorted = true;
  if (bars.length > LIMIT) for (const bar of bars.splice(0, bars.length - LIMIT * 0.9)) byKey.delete(bar.key);
  version++;
  packed = null;
  for (const timeline of timelines) timeline.draw();
}

/** Nobody will say how these attempts ended. Those that were lost ended with a node. */
function close(id, outcome) {
  const death = outcome === 'lost' && events.findLast(event => event.kind === 'member.dead' && Date.now() - event.at < 30000)?.at;
  for (const bar of bars) if (bar.group === id && bar.ended == null) Object.assign(bar, { ended: Math.max(bar.began, death || Date.now()), outcome });
}

async function readAttempts(id) {
  const source = sources.get(id);
  const answer = await ask(`/v1/gathers/${id}/attempts?after=${source.next}`, 3000);
  // A new root on another node begins its record anew, and the attempts of the old one are lost.
  if (answer.next < source.next) {
    source.next = 0;
    close(id, 'lost');
    return 1;
  }
  source.next = answer.next;
  missed += answer.missed;
  for (const [attempt, shard, number, copy, node, pod, began, ended, outcome, bytesIn, bytesOut, error, stderr] of answer.attempts) {
    add({
      key: `${id}/${attempt}/${began}`, kind: 'shard', group: id, attempt, shard, number, copy: !!copy, node, pod, began, ended, outcome, bytesIn,
      bytesOut, error, stderr,
    });
  }
  return answer.attempts.length;
}

/** Adds the slow attempts that the cluster has stored, which outlive the root's own record, and completes the bars that show them already. */
async function readHistory(gather, source) {
  const mark = `${gather.state} ${gather.run} ${gather.restarts?.count} ${gather.shards.failed}`;
  if (!gather.hasHistory || source.history === mark) return;
  const answer = await ask(`/v1/gathers/${gather.id}/history`, 3000);
  source.history = mark;
  for (const { shard, run, attempt: number, node, state: outcome, startedAt, milliseconds, error, stderr } of answer.attempts) {
    const began = Date.parse(startedAt);
    const bar = attemptsOf(gather.id, shard).findLast(bar => bar.number === number && bar.node === node && bar.began >= began - 1000 && bar.began <= began + milliseconds);
    const end = { ended: began + milliseconds, outcome, error };
    if (bar) Object.assign(bar, end, { stderr: bar.stderr || stderr });
    else add({ key: `${gather.id}/${run}/${shard}/${number}`, kind: 'shard', group: gather.id, shard, number, node, began, stderr, ...end });
  }
  changed();
}

/** Reads the attempts of all jobs that run, and of one that has ended. The latest come first. */
async function readGathers() {
  let hasRead = false;
  for (const gather of (known.gathers?.gathers ?? []).slice(-40).reverse()) {
    const source = sources.get(gather.id) ?? { next: 0, isDone: false, failures: 0 };
    sources.set(gather.id, source);
    if (source.isDone || (gather.state !== 'running' && hasRead)) continue;
    hasRead = gather.state !== 'running';
    try {
      // A long record comes in several pieces. A job that runs has always something new.
      let found;
      do {
        found = await readAttempts(gather.id);
        if (found) changed();
      } while (found > 500 || (found && gather.state !== 'running'));
      source.failures = 0;
      if (gather.state === 'running') continue;
      // The last piece arrives a moment after the end.
      source.ended ??= Date.now();
      if (Date.now() - source.ended < 1500) continue;
      source.isDone = true;
      close(gather.id, 'cancelled');
    } catch (error) {
      if (gather.state !== 'running' && error.answered && ++source.failures > 3) source.isDone = true;
    } finally {
      await readHistory(gather, source).catch(() => {});
    }
  }
}

let nextReservation = 0;
async function readReservations() {
  const answer = await ask(`/v1/reservations?after=${nextReservation}`, 3000);
  // A node that was restarted, or has forgotten that somebody watches, counts anew.
  if (answer.next < nextReservation) nextReservation = 0;
  else nextReservation = answer.next;
  missed += answer.missed;
  for (const [job, tube, node, pod, size, began, ended, outcome, turn] of answer.reservations) {
    add({ key: `${tube}/${job}/${turn}`, kind: 'job', group: tube, job, node: node ?? 'clients', pod, began, ended, outcome, bytesIn: size });
  }
  if (answer.reservations.length) changed();
}

/** Reads for as long as the page is open. */
export async function followWork() {
  for (;;) {
    if (!silentSince) {
      await readReservations().catch(() => {});
      await readGathers();
    }
    await new Promise(done => setTimeout(done, document.hidden ? 2000 : 250));
  }
}

/** Shows these bars, beside those of the cluster. */
export function show(list) {
  for (const bar of list) add(bar);
  changed();
}

/** Which nodes send shards to which, now: [{from, to, kind}]. */
export function flows() {
  const found = new Map();
  const recent = Date.now() - 1500;
  const places = new Map((known.pods?.items ?? []).map(pod => [pod.metadata.name, pod.spec.nodeName]));
  const roots = new Map((known.gathers?.gathers ?? []).map(gather => [gather.id, places.get(gather.pods[0])]));
  for (let i = bars.length - 1; i >= 0 && i > bars.length - 3000; i--) {
    const bar = bars[i];
    if (bar.kind !== 'shard' || (bar.ended != null && bar.ended < recent)) continue;
    const from = roots.get(bar.group);
    if (from && from !== bar.node) found.set(`${from} ${bar.node} ${bar.group}`, { from, to: bar.node, kind: kindOf(bar.group) });
  }
  return [...found.values()].slice(0, 60);
}

export const attemptsOf = (group, shard) => bars.filter(bar => bar.group === group && (shard == null || bar.shard === shard || bar.job === shard));

/** Gives each bar a row in the lane of its node, so that no two overlap. A pod keeps its row while that is free. */
function pack() {
  const nodes = (known.members?.members ?? []).map(member => member.name + (member.state === 'left')).join();
  if (packed?.version === version && packed.nodes === nodes) return packed;
  const lanes = new Map();
  for (const member of known.members?.members ?? []) if (member.state !== 'left') lanes.set(member.name, { name: member.name, ends: [], last: new Map() });
  let longest = 0;
  for (const bar of bars) {
    longest = Math.max(longest, (bar.ended ?? Date.now() + 1e6) - bar.began);
    let lane = lanes.get(bar.node);
    if (!lane) lanes.set(bar.node, (lane = { name: bar.node, ends: [], last: new Map() }));
    const { ends, last } = lane;
    const worker = bar.pod ?? bar.group;
    let row = last.get(worker);
    if (row == null || ends[row] > bar.began) {
      row = ends.findIndex(end => end <= bar.began);
      if (row < 0) row = ends.length;
    }
    ends[row] = bar.ended ?? Infinity;
    last.set(worker, row);
    bar.row = row;
  }
  const list = [...lanes.values()].sort((a, b) => (a.name === 'clients') - (b.name === 'clients') || a.name.localeCompare(b.name, 'en', { numeric: true }));
  packed = { version, nodes, longest, lanes: list.map(lane => ({ name: lane.name, rows: Math.max(1, lane.ends.length) })) };
  return packed;
}

const timelines = new Set();
onTheme(() => { for (const timeline of timelines) timeline.draw(); });
on('members events silence', () => { for (const timeline of timelines) timeline.draw(); });

const TROUBLE = new Set(['failed', 'timedOut', 'lost', 'buried']);
export const OUTCOMES = {
  running: 'runs', done: 'done', failed: 'failed', timedOut: 'took too long', lost: 'lost with its node or worker',
  superseded: 'another copy was faster', cancelled: 'cancelled', released: 'put back', buried: 'buried',
};

/** A canvas with its controls. `choose` is called with a bar when the reader clicks on it. */
export class Timeline {
  constructor({ height, choose }) {
    this.height = height;
    this.choose = choose;
    /** The milliseconds that the axis shows, and its right end; null while it follows the present. */
    this.span = 30000;
    this.end = null;
    this.painted = 0;
    this.canvas = h('canvas', { tabindex: 0, role: 'img', 'aria-label': 'Work by node over time' });
    this.tip = h('div', { class: 'tip', hidden: true });
    this.pause = h('button', { type: 'button', title: 'Pause or follow (space)', onclick: () => this.toggle() });
    this.note = h('span', { class: 'faint' });
    this.names = h('p', { class: 'legend names' });
    this.element = h('div', { class: 'timeline' }, this.canvas, this.tip, this.names);
    this.controls = h('div', { class: 'controls' }, this.note, this.pause,
      h('button', { type: 'button', title: 'Show less time (+)', onclick: () => this.zoom(0.6) }, '+'),
      h('button', { type: 'button', title: 'Show more time (−)', onclick: () => this.zoom(1 / 0.6) }, '−'));
    this.listen();
    timelines.add(this);
    this.observer = new ResizeObserver(() => this.draw());
    this.observer.observe(this.element);
    this.tick();
  }

  remove() {
    timelines.delete(this);
    this.observer.disconnect();
    this.isGone = true;
  }

  /** Paints at most once in a frame: when something has changed, or when the axis has followed the present by a pixel. */
  tick() {
    if (this.isGone) return;
    const step = Math.max(30, this.span / (this.canvas.clientWidth || 1000));
    const hasMoved = this.end == null && !silentSince && performance.now() - this.painted >= step;
    if (this.isDue || hasMoved) this.paint();
    requestAnimationFrame(() => this.tick());
  }

  draw() { this.isDue = true; }

  toggle() {
    this.end = this.end == null ? Date.now() : null;
    this.draw();
  }

  /** Shows more or less time around a place of the axis, from 0 to 1. */
  zoom(factor, place = this.end == null ? 1 : 0.5) {
    const end = this.end ?? Date.now();
    const length = Math.min(3600000, Math.max(20, this.span * factor));
    if (this.end != null || place < 0.98) this.end = end + (length - this.span) * (1 - place);
    this.span = length;
    this.draw();
  }

  pan(ms) {
    this.end = (this.end ?? Date.now()) + ms;
    if (this.end >= Date.now()) this.end = null;
    this.draw();
  }

  /** Shows the whole of a job. */
  showAll(group) {
    const own = attemptsOf(group);
    if (!own.length) return;
    const ends = own.map(bar => bar.ended ?? Date.now());
    const [from, to] = [own[0].began, ends.reduce((a, b) => Math.max(a, b))];
    this.span = Math.max(50, (to - from) * 1.1);
    this.end = to + (to - from) * 0.05 + 2;
    this.draw();
  }

  listen() {
    const canvas = this.canvas;
    let drag = null;
    const axis = () => canvas.clientWidth - LANE.label;
    canvas.addEventListener('wheel', event => {
      const place = Math.min(1, Math.max(0, (event.offsetX - LANE.label) / axis()));
      if (Math.abs(event.deltaX) > Math.abs(event.deltaY)) this.pan((event.deltaX / axis()) * this.span);
      else if (event.ctrlKey || event.shiftKey || this.isLarge) this.zoom(Math.exp(event.deltaY * 0.002), place);
      else return;
      event.preventDefault();
    }, { passive: false });
    canvas.addEventListener('pointerdown', event => {
      drag = { x: event.offsetX, end: this.end ?? Date.now(), moved: false };
      canvas.setPointerCapture(event.pointerId);
    });
    canvas.addEventListener('pointermove', event => {
      if (drag && Math.abs(event.offsetX - drag.x) > 3) drag.moved = true;
      if (drag?.moved) {
        this.end = drag.end - ((event.offsetX - drag.x) / axis()) * this.span;
        if (this.end >= Date.now()) this.end = null;
        this.tip.hidden = true;
        return this.draw();
      }
      this.hover(event);
    });
    canvas.addEventListener('pointerup', event => {
      if (drag && !drag.moved) {
        const bar = this.at(event.offsetX, event.offsetY);
        this.chosen = bar;
        if (bar) this.choose(bar);
        this.draw();
      }
      drag = null;
    });
    canvas.addEventListener('pointerleave', () => { this.tip.hidden = true; this.hovered = null; });
    canvas.addEventListener('keydown', event => this.key(event));
  }

  key(event) {
    const act = { ' ': () => this.toggle(), '+': () => this.zoom(0.6), '=': () => this.zoom(0.6), '-': () => this.zoom(1 / 0.6), ArrowLeft: () => this.pan(-this.span / 5), ArrowRight: () => this.pan(this.span / 5) }[event.key];
    if (!act) return false;
    act();
    event.preventDefault();
    return true;
  }

  hover(event) {
    const bar = this.at(event.offsetX, event.offsetY);
    if (bar !== this.hovered) this.draw();
    this.hovered = bar;
    this.canvas.style.cursor = bar ? 'pointer' : 'grab';
    this.tip.hidden = !bar;
    if (!bar) return;
    const name = bar.kind === 'shard' ? `shard ${bar.shard} of ${bar.group}${bar.copy ? ', a copy' : bar.number > 1 ? `, attempt ${bar.number}` : ''}` : `job ${bar.job} of ${bar.group}`;
    this.tip.replaceChildren(h('b', null, name), ` on ${bar.node}`, h('br'), `${OUTCOMES[bar.outcome] ?? bar.outcome}, ${span((bar.ended ?? Date.now()) - bar.began)}, ${bytes(bar.bytesIn)}`);
    this.tip.style.left = `${Math.min(event.offsetX + 14, this.canvas.clientWidth - 230)}px`;
    this.tip.style.top = `${event.offsetY + 16}px`;
  }

  /** Between lanes. Where there is little room, many nodes stand close together. */
  gap(lanes) { return this.isLarge || lanes.length <= 20 ? 8 : 1; }

  /** Where lanes and rows are. */
  layout(height) {
    const { lanes } = pack();
    const gap = this.gap(lanes);
    const room = height - LANE.axis - LANE.top - lanes.length * gap;
    const rows = lanes.reduce((sum, lane) => sum + lane.rows, 0);
    // Nodes without work leave their room to others.
    const size = Math.min(ROW, room / Math.max(rows, 1));
    let y = LANE.top;
    const found = new Map();
    for (const lane of lanes) {
      const own = Math.max(lane.rows * size, Math.min(13, room / lanes.length));
      found.set(lane.name, { y, height: own, size: lane.rows === 1 ? own : size });
      y += own + gap;
    }
    return { found, bottom: y - gap, gap };
  }

  at(x, y) {
    if (!this.drawn || x < LANE.label) return null;
    const { from, scale, found } = this.drawn;
    const time = from + (x - LANE.label) / scale;
    const slack = 2.5 / scale;
    let best = null;
    for (let i = firstAfter(time + slack) - 1; i >= 0; i--) {
      const bar = bars[i];
      const lane = found.get(bar.node);
      if (!lane) continue;
      const top = lane.y + bar.row * lane.size;
      if (y < top || y > top + lane.size || (bar.ended ?? Infinity) + slack < time) continue;
      const off = Math.max(0, bar.began - time, time - (bar.ended ?? Infinity));
      if (!best || off < best.off) best = { bar, off };
      if (!off) break;
    }
    return best?.bar ?? null;
  }

  paint() {
    if (!this.canvas.isConnected) return;
    this.painted = performance.now();
    this.isDue = false;
    const { lanes } = pack();
    const fixed = LANE.top + LANE.axis + lanes.length * this.gap(lanes);
    const rows = lanes.reduce((sum, lane) => sum + lane.rows, 0);
    // As high as the work needs, within the room that the view gives, and never so low that lanes vanish.
    const wanted = Math.min(this.height, Math.max(fixed + rows * ROW, this.isLarge ? 240 : 0));
    const { context: c, width, height } = prepare(this.canvas, Math.max(wanted, Math.min(fixed + lanes.length * (this.isLarge ? 5 : 2), 1400)));
    const end = this.end ?? (silentSince ?? Date.now());
    const from = end - this.span;
    const scale = (width - LANE.label) / this.span;
    const { found, bottom, gap } = this.layout(height);
    this.drawn = { from, scale, found };
    const x = time => LANE.label + (time - from) * scale;
    c.font = '12px system-ui, sans-serif';
    c.textBaseline = 'middle';

    this.paintAxis(c, x, from, end, width, bottom);
    const states = new Map((known.members?.members ?? []).map(member => [member.name, member.state]));
    let free = 0;
    for (const [name, lane] of found) {
      c.fillStyle = colour('lane');
      c.fillRect(LANE.label, lane.y, width - LANE.label, lane.height);
      // Without room for all names, those of dead nodes and a few others are there.
      const middle = lane.y + lane.height / 2;
      const isDead = states.get(name) === 'dead';
      if (middle < free && !(isDead && lane.height + gap < 12)) continue;
      if (middle < free) c.clearRect(0, middle - 7, LANE.label, 14);
      free = middle + 12;
      c.fillStyle = colour(isDead ? 'bad' : 'soft');
      c.fillText(name, 0, middle, LANE.label - 10);
    }
    this.paintBars(c, x, from, end, found, scale);
    if (!this.count && found.size) {
      c.fillStyle = colour('faint');
      c.textAlign = 'center';
      c.fillText(`no work in ${this.end == null ? 'the last' : 'these'} ${span(this.span)}`, (LANE.label + width) / 2, (LANE.top + bottom) / 2);
      c.textAlign = 'left';
    }
    this.paintEvents(c, x, from, end, bottom);
    c.clearRect(LANE.label - 8, 0, 8, height);
    this.pause.textContent = this.end == null ? 'pause' : 'follow';
    this.note.textContent = `${span(this.span)}${missed ? ` · ${count(missed)} not shown` : ''}`;
  }

  paintAxis(c, x, from, end, width, bottom) {
    const steps = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10000, 30000, 60000, 120000, 300000, 600000, 1800000];
    const step = steps.find(ms => ms * (width - LANE.label) / this.span > 76) ?? 3600000;
    c.strokeStyle = colour('line');
    c.fillStyle = colour('faint');
    c.lineWidth = 1;
    c.beginPath();
    for (let t = Math.ceil(from / step) * step; t <= end; t += step) {
      const at = Math.round(x(t)) + 0.5;
      c.moveTo(at, LANE.top - 4);
      c.lineTo(at, bottom + 4);
      const text = clock(t, step < 10 ? 3 : step < 1000 ? 2 : 0);
      if (at + c.measureText(text).width < width) c.fillText(text, at - 2, bottom + 13);
    }
    c.stroke();
  }

  paintBars(c, x, from, end, found, scale) {
    const fills = Array.from({ length: 8 }, (_, i) => colour(`kind${i}`));
    const [bad, quiet, panel] = [colour('bad'), colour('quiet'), colour('panel')];
    // Many bars can share one pixel: it is drawn once, and trouble wins.
    const last = new Map();
    const until = firstAfter(end);
    let count = 0;
    const groups = new Map();
    for (let i = firstAfter(from - packed.longest); i < until; i++) {
      const bar = bars[i];
      if (bar.ended != null && bar.ended < from) continue;
      const lane = found.get(bar.node);
      if (!lane) continue;
      groups.set(bar.group, bar.kind);
      const left = Math.max(LANE.label, x(bar.began));
      const right = Math.min(x(bar.ended ?? end), x(end));
      const isTrouble = TROUBLE.has(bar.outcome);
      const place = lane.y * 4096 + bar.row;
      const pixel = Math.floor(left);
      if (right - left < 1 && !isTrouble && last.get(place) === pixel) continue;
      last.set(place, pixel);
      const inset = lane.size > 5 ? 1 : 0;
      const [top, tall] = [lane.y + bar.row * lane.size + inset / 2, Math.max(1, lane.size - inset)];
      const wide = Math.max(isTrouble ? 2.5 : 1, right - left - (right - left > 3 ? 1 : 0));
      const isVain = bar.outcome === 'superseded' || bar.outcome === 'cancelled';
      c.fillStyle = isTrouble ? bad : isVain ? quiet : fills[kindOf(bar.group)];
      c.globalAlpha = bar.ended == null ? 0.55 : 1;
      c.fillRect(left, top, wide, tall);
      // A copy has a line through it; a retry has a notch where it begins.
      if (wide > 6 && tall > 4 && (bar.copy || bar.number > 1)) {
        c.fillStyle = panel;
        c.globalAlpha = 0.8;
        if (bar.copy) c.fillRect(left + 1, top + tall / 2 - 0.5, wide - 2, 1);
        else c.fillRect(left + 2, top, 1.5, tall);
      }
      count++;
    }
    c.globalAlpha = 1;
    for (const bar of [this.hovered, this.chosen]) if (bar) this.paintKin(c, bar, x, found);
    this.count = count;
    const named = [...groups].slice(-12).sort();
    redraw(this.names, named, () => named.map(([name, kind]) => h('span', null, h('i', { class: `bar own kind${kindOf(name)}` }), link(kind === 'shard' ? 'gathers' : 'queues', name))));
  }

  /** Joins the attempts of one shard, wherever they ran. */
  paintKin(c, chosen, x, found) {
    const kin = attemptsOf(chosen.group, chosen.shard ?? chosen.job);
    c.strokeStyle = colour('ink');
    c.lineWidth = 1.5;
    c.beginPath();
    let before = null;
    for (const bar of kin) {
      const lane = found.get(bar.node);
      if (!lane) continue;
      const [left, right] = [Math.max(LANE.label, x(bar.began)), x(bar.ended ?? Date.now())];
      const top = lane.y + bar.row * lane.size;
      if (right < LANE.label) continue;
      c.rect(left - 0.5, top - 0.5, Math.max(3, right - left), lane.size);
      const middle = top + lane.size / 2;
      if (before) {
        c.moveTo(before.x, before.y);
        c.lineTo(left, middle);
      }
      before = { x: right, y: middle };
    }
    c.stroke();
  }

  /** What happened to the cluster meanwhile. */
  paintEvents(c, x, from, end, bottom) {
    const lines = [];
    for (const event of events) {
      if (event.at < from || event.at > end) continue;
      const { name, leader } = event.subject;
      if (event.kind === 'member.dead') lines.push({ rank: 0, at: event.at, text: `${name} dies`, fill: 'bad' });
      if (event.kind === 'leader.change' && leader) lines.push({ rank: 1, at: event.at, text: `${leader} leads`, fill: 'leader' });
      if (event.kind === 'member.join') lines.push({ rank: 2, at: event.at, text: `${name} joins`, fill: 'good' });
    }
    // Where words would cover each other, a death is said first.
    const taken = [];
    for (const { at, text, fill } of lines.sort((a, b) => a.rank - b.rank || b.at - a.at)) {
      const left = Math.round(x(at)) + 0.5;
      c.strokeStyle = c.fillStyle = colour(fill);
      c.lineWidth = 1.5;
      c.beginPath();
      c.moveTo(left, LANE.top - 3);
      c.lineTo(left, bottom + 4);
      c.stroke();
      const wide = c.measureText(text).width;
      // The words begin at the line, or else end there.
      const start = [Math.min(left - 2, x(end) - wide), left - wide + 2].find(start => !taken.some(([from, to]) => start < to && start + wide + 4 > from));
      if (start == null) continue;
      taken.push([start, start + wide + 4]);
      c.fillText(text, start, 6);
    }
  }
}

/** The number of bars that begin at or before `time`. */
function firstAfter(time) {
  let [low, high] = [0, bars.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (bars[middle].began <= time) low = middle + 1; else high = middle;
  }
  return low;
}

/** What is known of one bar, for the panel of details. `activity` shows what a running shard does. */
export function describe(bar, activity) {
  const kin = attemptsOf(bar.group, bar.shard ?? bar.job);
  const isShard = bar.kind === 'shard';
  return [
    h('h2', null, `${isShard ? `Shard ${bar.shard}` : `Job ${bar.job}`} of ${bar.group}`),
    h('p', { class: TROUBLE.has(bar.outcome) ? 'bad' : '' }, `${OUTCOMES[bar.outcome] ?? bar.outcome}${bar.error ? `: ${bar.error}` : ''}`),
    h('dl', null,
      h('dt', null, 'node'), h('dd', null, bar.node), h('dt', null, 'pod'), h('dd', null, bar.pod ?? '–'),
      h('dt', null, 'began'), h('dd', null, clock(bar.began, 3)), h('dt', null, 'took'), h('dd', null, bar.ended ? span(bar.ended - bar.began) : `${span(Date.now() - bar.began)} so far`),
      bar.bytesIn != null && [h('dt', null, 'input'), h('dd', null, bytes(bar.bytesIn))], bar.bytesOut != null && [h('dt', null, 'result'), h('dd', null, bytes(bar.bytesOut))],
      h('dt', null, isShard ? 'of' : 'tube'), h('dd', null, h('a', { href: `#/${isShard ? 'gathers' : 'queues'}/${encodeURIComponent(bar.group)}` }, bar.group))),
    activity,
    bar.stderr && [h('h3', null, 'What it wrote to standard error last'), h('pre', null, bar.stderr)],
    kin.length > 1 && [h('h3', null, plural(kin.length, 'attempt')), h('ol', { class: 'attempts' }, kin.slice(-30).map(other =>
      h('li', { class: TROUBLE.has(other.outcome) ? 'bad' : '' }, `${clock(other.began, 2)} ${other.node}${other.copy ? ', a copy' : ''}: ${OUTCOMES[other.outcome] ?? other.outcome}`)))],
    h('h3', null, 'Commands'),
    isShard ? [command`gather show ${bar.group}`, command`gather logs ${bar.group} --shard ${bar.shard}`,
      bar.ended == null && [command`gather cancel ${bar.group} --shard ${bar.shard}`, command`gather cancel ${bar.group}`]]
      : [command`queue peek ${bar.job}`, command`queue stats ${bar.group}`],
  ];
}

export const workLegend = () => h('p', { class: 'legend' },
  h('span', null, h('i', { class: 'bar' }), 'an attempt, in the colour of its job or tube'), h('span', null, h('i', { class: 'bar copy' }), 'a copy of a slow shard'),
  h('span', null, h('i', { class: 'bar retry' }), 'a retry'), h('span', null, h('i', { class: 'bar bad' }), 'failed or lost'),
  h('span', null, h('i', { class: 'bar quiet' }), 'not needed any more'));

// A job that was reserved when the reader was sent here is told anew by this node.
keep('work', () => ({
  bars: bars.filter(bar => bar.ended != null || bar.kind === 'shard').slice(-8000), kinds: [...kinds], done: [...sources].filter(([, source]) => source.isDone).map(([id]) => id),
}), ({ bars, kinds: colours, done }) => {
  for (const [name, kind] of colours) kinds.set(name, kind);
  for (const id of done) sources.set(id, { next: 0, isDone: true });
  show(bars);
});
