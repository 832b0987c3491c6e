// Events as sentences. The node tells what changed; this file says it in words, and leaves out what means nothing to people.
import { clock, h, link, list, plural, redraw, span } from './dom.js';
import { events, known } from './feed.js';
import { withoutQuotedPasswords } from './passwords.js';
import { awaited, outcome } from './details.js';
import { holderName } from './elections.js';

/** What was said of each gather and pod before, so that the same is not said twice. */
let told = new Map();
let sentences = [];
let read = 0;
let first = null;

/** When members died and the leader was lost, for "leads 12 ms later". */
let lost = null;

function say(event) {
  const it = event.subject;
  const node = it.name && link('nodes', it.name);
  switch (event.kind) {
    case 'member.join': return ['good', node, ' has joined.'];
    case 'member.suspect': return ['watch', node, ' does not answer. The others ask it once more.'];
    case 'member.alive': return ['good', node, ' answers again.'];
    case 'member.dead': return ['bad', node, ' is dead.'];
    case 'member.leave': return ['quiet', node, ' has left.'];
    case 'leader.change': {
      if (!it.leader) {
        lost = event.at;
        return ['watch', `${event.node} knows no leader any more.`];
      }
      const gap = lost ? event.at - lost : null;
      lost = null;
      return ['leader', link('nodes', it.leader), ` leads${gap != null && gap < 60000 ? `, ${span(gap)} after the last leader was lost` : ''} (term ${it.term}).`];
    }
    case 'voter.change': {
      const text = `voters are ${list(it.voters, 6)}`;
      if (told.get('voters') === text) return null;
      told.set('voters', text);
      return ['quiet', `The ${text}.`];
    }
    case 'pod.change': return podSentence(it);
    case 'pod.evict': return ['bad', 'The pod ', link('pods', it.name), ` is ended on ${it.node}: ${it.message}.`];
    case 'workload.change': {
      const workload = [`${it.kind} `, link('workloads', `${it.kind}/${it.name}`, it.name)];
      if (it.verdict === 'complete') return it.cause === 'create' ? null : ['good', workload, ' is rolled out.'];
      if (it.verdict !== 'progressing') return ['bad', 'The rollout of ', workload, ` ${it.verdict === 'failed' ? 'has failed' : 'is stalled'}: ${it.reason}.`];
      return it.reason ? null : ['quiet', workload, ` was ${withoutQuotedPasswords(it.summary, it)}.`];
    }
    case 'gather.change': {
      const before = told.get(it.id);
      const state = awaited(it).length ? 'waiting' : it.state;
      told.set(it.id, state);
      if (before === state) return null;
      const job = [link('gathers', it.id), ' '];
      if (state === 'waiting') return ['quiet', 'The job ', job, `waits for ${list(awaited(it))}.`];
      if (it.state === 'running') return ['quiet', 'The job ', job, `begins${it.leaf.length > 34 ? '.' : `: ${it.leaf}`}`];
      const extra = [it.retried && `${it.retried} retried`, it.hedged && `${it.hedged} copied`].filter(Boolean).join(', ');
      return [it.state === 'succeeded' ? 'good' : it.state === 'cancelled' ? 'quiet' : 'bad', 'The job ', job,
        `${it.state === 'succeeded' ? 'is done' : it.state === 'cancelled' ? 'was cancelled' : it.state === 'partial' ? 'is done in part' : 'has failed'}: ${it.state === 'succeeded' ? plural(it.shards.total, 'shard') : `${outcome(it)},`} in ${span(it.milliseconds)}${extra ? `, ${extra}` : ''}.`];
    }
    case 'election.change':
      return it.holder ? ['leader', link('pods', holderName(it.holder)), it.holder.node ? ` on ${it.holder.node}` : '', ' wins the election ', link('elections', it.name), ` (token ${it.token}).`]
        : ['watch', 'Nobody holds the election ', link('elections', it.name), '.'];
    default: return null;
  }
}

function podSentence(it) {
  const before = told.get(`pod ${it.name}`);
  // A pod that waits for a new node has none. It moves from the one before.
  if (it.phase === 'Gone') told.delete(`pod ${it.name}`); else told.set(`pod ${it.name}`, { ...it, node: it.node ?? before?.node });
  const pod = link('pods', it.name);
  if (before?.node && it.node && before.node !== it.node) return ['move', pod, ` moves from ${before.node} to ${it.node}.`];
  const unplanned = news => (news?.restarts ?? 0) - (news?.updates ?? 0);
  if (unplanned(it) > unplanned(before)) return ['watch', pod, ` on ${it.node}: a container was started again${it.reason ? ` (${it.reason})` : ''}.`];
  if (it.updates > (before?.updates ?? 0)) return ['move', pod, ` on ${it.node} was updated in place.`];
  // The pods of a gather come and go with it.
  if (/^gather-/.test(it.name)) return null;
  if (it.reason === 'Stopped') return it.phase === before?.phase ? null : ['quiet', pod, ' was stopped.'];
  if (it.phase === 'Failed') return ['bad', pod, ` has failed${it.node ? ` on ${it.node}` : ''}${it.reason ? `: ${it.reason}` : ''}.`];
  if (it.reason === 'Unschedulable' && before?.reason !== it.reason) return ['watch', pod, ' finds no node.'];
  if (it.phase === before?.phase) return null;
  if (it.phase === 'Running') return ['good', pod, ` runs on ${it.node}.`];
  if (it.phase === 'Succeeded') return ['quiet', pod, ' is done.'];
  return it.phase === 'Gone' && before ? ['quiet', pod, ' is gone.'] : null;
}

/** All sentences, oldest first: {at, tone, parts, node}. */
export function story() {
  if (events[0] !== first || read > events.length) {
    [told, sentences, read, first, lost] = [new Map(), [], 0, events[0], null];
  }
  for (; read < events.length; read++) {
    const parts = say(events[read]);
    if (parts) sentences.push({ at: events[read].at, tone: parts[0], parts: parts.slice(1), kind: events[read].kind });
  }
  return sentences;
}

const item = ({ at, tone, parts }, digits) => h('li', { class: tone }, h('time', null, clock(at, digits)), h('span', null, parts.flat().map(part => (part.cloneNode ? part.cloneNode(true) : part))));

/** The latest sentences, newest first. */
export function drawLatest(element, limit) {
  const latest = story().slice(-limit).reverse();
  redraw(element, [sentences.length, first?.time, latest.length], () => (latest.length ? latest.map(sentence => item(sentence, 1)) : h('li', { class: 'faint' }, 'Nothing has happened yet.')));
}

const GROUPS = [['', 'all'], ['member leader voter', 'nodes'], ['pod', 'pods'], ['gather', 'jobs'], ['election', 'elections']];

export class EventView {
  constructor() {
    this.group = '';
    this.filter = '';
    this.limit = 300;
    this.list = h('ul', { class: 'story' });
    this.tabs = h('div', { class: 'tabs' }, GROUPS.map(([group, text]) => h('button', { type: 'button', 'data-group': group, onclick: () => { this.group = group; this.draw(); } }, text)));
    this.more = h('button', { type: 'button', onclick: () => { this.limit += 1000; this.draw(); } }, 'show earlier ones');
    this.element = h('section', { class: 'panel' }, h('div', { class: 'title' }, h('h1', null, 'Events'), this.tabs, h('div', { class: 'grow' }),
      h('input', { type: 'search', placeholder: 'Filter events', 'aria-label': 'Filter events', oninput: event => { this.filter = event.target.value.toLowerCase(); this.draw(); } })),
    h('p', { class: 'faint' }, `As ${known.status?.node.name ?? 'this node'} has seen them since it started. `, h('code', null, 'coterie events --follow')), this.list, this.more);
  }

  draw() {
    for (const button of this.tabs.children) button.classList.toggle('on', button.dataset.group === this.group);
    const text = sentence => sentence.parts.flat().map(part => part.textContent ?? part).join('').toLowerCase();
    const kinds = this.group.split(' ');
    const found = story().filter(sentence => (!this.group || kinds.includes(sentence.kind.split('.')[0])) && (!this.filter || text(sentence).includes(this.filter)));
    this.more.hidden = found.length <= this.limit;
    redraw(this.list, [this.group, this.filter, this.limit, sentences.length, first?.time], () => (found.length ? found.slice(-this.limit).reverse().map(sentence => item(sentence, 3)) : h('li', { class: 'faint' }, 'none')));
  }
}
