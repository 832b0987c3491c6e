// The list of problems and notices, as `coterie status` prints it.
import { count, h, link, redraw, span } from './dom.js';
import { commandLine } from './commands.js';
import { known } from './feed.js';
import { withoutQuotedPasswords } from './passwords.js';

const VIEWS = { Node: 'nodes', Queue: 'queues', Gather: 'gathers', Pod: 'pods', Service: 'services' };

/** The problems, and then the notices: work that is merely slow. */
const entries = () => [...known.problems?.items ?? [], ...known.problems?.notices?.items ?? []]
  .map(entry => ({ ...entry, message: withoutQuotedPasswords(entry.message, entry.object) }));
const isNotice = entry => entry.severity === 'notice';

export const toneOf = entry => (isNotice(entry) ? 'watch' : 'bad');
const noticeCount = () => known.problems?.notices?.total ?? 0;
export const drawAllProblems = element => drawProblems(element, entries(), (known.problems?.total ?? 0) + noticeCount());

/** The problems and notices of one object, the gravest first. */
export const problemsOf = (kind, name) => entries().filter(({ object }) => object.kind === kind && object.name === name);

const linkTo = ({ object: { kind, name }, message }) => (VIEWS[kind] ? link(VIEWS[kind], name, message) : link('workloads', `${kind}/${name}`, message));

/**
 * Draws problems into a `ul`. Only the ages change in between, so that a command stays selected.
 * @param {number} total How many there are, with those that the node has left out.
 */
export function drawProblems(element, problems, total = problems.length) {
  element.hidden = !total;
  redraw(element, [problems.map(({ since, ...rest }) => rest), total, known.status?.cluster.name], () => [
    problems.map(problem => h('li', { class: isNotice(problem) && 'slow' },
      h('p', null, isNotice(problem) && h('span', { class: 'watch' }, 'Notice: '), linkTo(problem), ' ', h('span', { class: 'faint age' })),
      problem.lastError && h('p', { class: toneOf(problem) }, problem.lastError),
      h('p', { class: 'faint' }, problem.remedy), commandLine(problem.command))),
    total > problems.length && h('li', { class: 'faint' }, `and ${count(total - problems.length)} more of these kinds`),
  ]);
  element.querySelectorAll('.age').forEach((age, i) => {
    const text = problems[i].since ? `for ${span(Math.max(1000, Date.now() - Date.parse(problems[i].since))).replace(/\.\d/, '')}` : '';
    if (age.textContent !== text) age.textContent = text;
  });
}
