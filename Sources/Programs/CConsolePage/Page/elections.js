// Elections: who leads, since when, and who led before. The number of each turn is the fencing token.
import { clock, count, h, kindOf, plural, redraw, span } from './dom.js';
import { command, drawCommands } from './commands.js';
import { asOf, events, known } from './feed.js';

export const holderName = holder => (holder ? holder.pod ?? holder.id : 'nobody');

/** The turns of an election, as far as the node remembers: [{token, holder, node, from, to}], newest first. */
export function turns(name) {
  const found = [];
  for (const event of events) {
    if (event.kind !== 'election.change' || event.subject.name !== name) continue;
    const last = found.at(-1);
    if (last && last.to == null) last.to = event.at;
    if (event.subject.holder) found.push({ token: event.subject.token, holder: holderName(event.subject.holder), node: event.subject.holder.node, from: event.at, to: null });
  }
  return found.reverse();
}

/** The last minutes of an election as a strip, one colour for each holder. */
function strip(name, minutes = 10) {
  const now = Date.now();
  const from = now - minutes * 60000;
  const place = time => Math.max(0, ((time - from) / (now - from)) * 100);
  const element = h('div', { class: 'strip' });
  for (const turn of turns(name)) {
    const to = turn.to ?? now;
    if (to < from) break;
    const piece = h('i', { class: `kind${kindOf(turn.holder)}`, title: `${turn.holder}, token ${turn.token}: ${clock(turn.from)} to ${turn.to ? clock(turn.to) : 'now'}` });
    piece.style.left = `${place(turn.from)}%`;
    piece.style.width = `${Math.max(0.4, place(to) - place(turn.from))}%`;
    element.append(piece);
  }
  return element;
}

export class ElectionView {
  constructor() {
    this.when = h('span', { class: 'as-of' });
    this.body = h('div');
    this.element = h('section', { class: 'panel' }, h('div', { class: 'title' }, h('h1', null, 'Elections'), h('div', { class: 'grow' }), this.when), this.body);
  }

  draw() {
    const elections = known.elections?.elections;
    if (!elections) return;
    this.when.textContent = asOf('elections');
    redraw(this.body, [elections.map(e => [e.name, e.holder, e.token]), events.length, Math.floor(Date.now() / 5000)], () => [
      !elections.length && h('p', { class: 'empty' }, 'No election. Begin one: ', h('code', null, 'coterie elect night -- ./nightly')),
      elections.map(election => h('a', { class: 'election', href: `#/elections/${encodeURIComponent(election.name)}` },
        h('b', null, election.name), h('span', { class: election.holder ? '' : 'watch' }, holderName(election.holder), election.holder?.node && h('span', { class: 'faint' }, ` on ${election.holder.node}`)),
        h('span', { class: 'faint' }, `token ${election.token}`), strip(election.name))),
    ]);
  }
}

export function electionDetails(name) {
  const commands = h('div');
  const facts = h('div');
  const element = h('div', null, h('h2', null, name), h('p', { class: 'faint' }, 'election'), facts, commands);
  const draw = () => {
    const election = known.elections?.elections.find(election => election.name === name);
    drawCommands(commands, Boolean(election), () => [command`election show ${name}`, command`election observe ${name}`, command`election resign ${name}`]);
    const past = turns(name);
    redraw(facts, [election?.holder, election?.token, past.length], () => [
      h('dl', null, h('dt', null, 'holder'), h('dd', null, holderName(election?.holder)), h('dt', null, 'node'), h('dd', null, election?.holder?.node ?? '–'), h('dt', null, 'token'), h('dd', null, String(election?.token ?? '–')),
        h('dt', null, 'lease'), h('dd', null, election ? `${span(election.ttlMilliseconds)}, renewed by the holder` : '–')),
      h('h3', null, plural(past.length, 'turn')), h('p', { class: 'faint' }, 'A resource that refuses tokens below the highest it has seen is safe from a holder that was late to notice its end.'),
      h('ol', { class: 'attempts' }, past.slice(0, 50).map(turn => h('li', null, `${clock(turn.from, 1)} ${turn.holder}${turn.node ? ` on ${turn.node}` : ''}, token ${turn.token}, ${turn.to ? `for ${span(turn.to - turn.from)}` : 'until now'}`))),
    ]);
  };
  return { element, draw };
}

export const electionCount = () => count(known.elections?.elections.length ?? 0);
