// The buried jobs of a queue with their errors. A job's body and standard error are read when its row is opened, if the node allows it.
import { bytes, clock, count, h, plural, redraw, span } from './dom.js';
import { command } from './commands.js';
import { ask } from './feed.js';

/** The most jobs that the node lists. */
const LISTED = 10000;
/** A longer list costs the node a copy of its queues, so it is read seldom, and only when the number of jobs has changed. */
const CHEAP = 200;
const PAGE = 10;
const COMMON_ERRORS = 5;
const SHOWN_CHARACTERS = 4000;

/** @type {(job: object) => string} */
const errorOf = job => job.failure?.reason || 'buried without a reason';

/** @type {(title: string, text: string) => HTMLElement[]} */
const excerpt = (title, text) => [h('p', { class: 'faint' }, title, text.length > SHOWN_CHARACTERS && `, the first ${count(SHOWN_CHARACTERS)} characters`), h('pre', null, text.slice(0, SHOWN_CHARACTERS))];

/** @type {(queue: string, job: object) => Promise<Array>} */
async function contents(queue, { id, bytes: size }) {
  try {
    const { body, bodyBase64, failure } = await ask(`/v1/queues/${encodeURIComponent(queue)}/buried/${id}`, 5000);
    return [failure?.standardError && [h('p', { class: 'faint' }, 'standard error'), h('pre', null, failure.standardError)],
      excerpt(`body, ${bytes(size)}${body == null ? ', in Base64' : ''}`, body ?? bodyBase64)];
  } catch (error) {
    return [error.code === 'notAllowed' ? h('p', { class: 'faint' }, `Its body and standard error need the permission queue:${queue}:read.`) : h('p', { class: 'bad' }, error.message)];
  }
}

/** @type {(queue: string, job: object) => HTMLElement} */
function jobRow(queue, job) {
  const inside = h('div');
  const row = h('details', { ontoggle: async () => {
    if (!row.open) return;
    inside.replaceChildren(h('p', { class: 'faint' }, 'asking…'));
    inside.replaceChildren(h('div', null, (await contents(queue, job)).filter(Boolean), command`queue peek ${job.id}`, command`queue kick ${queue} --id ${job.id}`));
  } }, h('summary', null, h('b', null, `job ${job.id}`), h('span', { class: 'faint age' }), h('div', { class: 'bad' }, errorOf(job))), inside);
  return row;
}

/** @type {(jobs: object[]) => Array<[string, number]>} The errors that several jobs share, the most frequent first. */
function commonErrors(jobs) {
  const counts = new Map();
  for (const job of jobs) counts.set(errorOf(job), (counts.get(errorOf(job)) ?? 0) + 1);
  return [...counts].filter(([, n]) => n > 1).sort((a, b) => b[1] - a[1]).slice(0, COMMON_ERRORS);
}

/**
 * `draw` gets the number of buried jobs. The element is hidden while there are none.
 * @param {string} queue
 * @returns {{element: HTMLElement, draw: (buried: number) => void}}
 */
export function buriedJobs(queue) {
  const [head, rows, pager] = [h('div'), h('div'), h('div', { class: 'pager' })];
  const note = h('p', { class: 'faint' });
  const filter = h('input', { type: 'search', placeholder: 'Filter by error or id', 'aria-label': 'Filter buried jobs', oninput: () => turnTo(0) });
  const element = h('div', { class: 'buried', hidden: true }, head, filter, rows, pager, note);
  let list = { total: 0, jobs: [] };
  let first = 0;
  let askedAt = 0;
  let isCurrent = false;
  /** The rows on this page by job and failure, so that an open one stays open when others come and go. */
  let shownRows = new Map();

  function turnTo(place) {
    const text = filter.value.trim().toLowerCase();
    const jobs = list.jobs.filter(job => String(job.id) === text || errorOf(job).toLowerCase().includes(text));
    first = Math.max(0, Math.min(place, Math.floor((jobs.length - 1) / PAGE) * PAGE));
    const page = jobs.slice(first, first + PAGE);
    shownRows = new Map(page.map(job => {
      const key = JSON.stringify([job.id, job.attempts, job.failure]);
      const row = shownRows.get(key) ?? jobRow(queue, job);
      row.querySelector('.age').textContent = ` ${plural(job.attempts, 'attempt')}, ${span(job.ageMilliseconds)} old`;
      return [key, row];
    }));
    redraw(rows, [...shownRows.keys()], () => [...shownRows.values()]);
    const button = (label, to, isPossible) => h('button', { type: 'button', disabled: !isPossible, onclick: () => turnTo(to) }, label);
    const hasMore = first + PAGE < jobs.length;
    redraw(pager, [first, jobs.length, text], () => (jobs.length > PAGE
      ? [button('previous', first - PAGE, first > 0), button('next', first + PAGE, hasMore), button('last', Infinity, hasMore), h('span', { class: 'faint' }, `${count(first + 1)}–${count(first + page.length)} of ${count(jobs.length)}`)]
      : text && !jobs.length ? h('span', { class: 'faint' }, 'no such job') : null));
  }

  async function read(buried) {
    const isCheap = buried <= CHEAP;
    if (Date.now() - askedAt < (isCheap ? 1000 : 10000) || (!isCheap && isCurrent && buried === list.total)) return;
    askedAt = Infinity;
    try {
      list = await ask(`/v1/queues/${encodeURIComponent(queue)}/jobs/buried/${isCheap ? CHEAP : LISTED}`, 20000);
      isCurrent = true;
      const errors = commonErrors(list.jobs);
      redraw(head, [list.total, errors], () => [h('h3', null, plural(list.total, 'buried job')),
        errors.length > 0 && h('dl', null, errors.map(([error, n]) => [h('dt', null, `${count(n)} ×`), h('dd', null, error)]))]);
      note.textContent = `${list.total > list.jobs.length ? `The first ${count(list.jobs.length)}, in` : 'In'} the order of their burial, as of ${clock(Date.now())}.`;
      filter.hidden = list.jobs.length <= PAGE && !filter.value;
      turnTo(first);
    } catch (error) {
      isCurrent = false;
      note.textContent = `The buried jobs cannot be read: ${error.message}`;
    }
    askedAt = Date.now();
  }

  filter.hidden = true;
  const draw = buried => {
    element.hidden = !buried;
    if (buried) read(buried);
    else isCurrent = false;
  };
  return { element, draw };
}
