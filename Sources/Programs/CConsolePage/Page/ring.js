// The cluster as one picture: members on the ring of gossip, the log in its middle, and the work that flows between them.
import { count, h, redraw, s, span } from './dom.js';
import { events, known, silentSince, shownState } from './feed.js';
import { withoutQuotedPasswords } from './passwords.js';
import { flows } from './timeline.js';

const SIZE = { width: 680, height: 452 };
/** How fast entries are committed, from two readings of the log. */
const rate = { index: null, at: 0, perSecond: 0 };

function measure() {
  const { commitIndex } = known.status;
  const at = known.at.status;
  if (rate.index != null && at > rate.at) {
    const now = Math.max(0, commitIndex - rate.index) / ((at - rate.at) / 1000);
    rate.perSecond = rate.perSecond * 0.6 + now * 0.4;
  }
  Object.assign(rate, { index: commitIndex, at });
  return rate.perSecond < 0.3 ? 0 : rate.perSecond;
}

/** Since when each member is in its present state: by the events of the node, or else as this page saw it. */
const since = new Map();

function stateOf(member) {
  const old = since.get(member.id);
  if (old?.state === member.state) return old;
  const told = events.findLast(event => event.kind === `member.${member.state === 'left' ? 'leave' : member.state}` && event.subject.id === member.id);
  const now = { state: member.state, at: told?.at ?? Date.now(), isNew: old != null };
  // The events of a new page may come after the members.
  if (told || old || member.state === 'alive') since.set(member.id, now);
  return now;
}

/** The state of the cluster in one sentence, and how good it is: good, watch, bad or unknown. */
export function headline() {
  const [tone, text] = nodeHeadline();
  if (!known.problems) return tone === 'good' ? ['unknown', 'Asking the cluster…'] : [tone, text];
  const { total, items, notices } = known.problems;
  if (tone === 'good' && !total && notices?.total) return [tone, `${text} ${count(notices.total)} ${notices.total === 1 ? 'notice' : 'notices'}.`];
  // The sentence about the nodes names those that are down.
  if (tone === 'unknown' || items.every(problem => problem.kind === 'nodeDown')) return [tone, text];
  const message = total === 1 && withoutQuotedPasswords(items[0].message, items[0].object);
  const problems = message ? `${message[0].toUpperCase()}${message.slice(1)}.` : `${count(total)} problems.`;
  return ['bad', tone === 'good' ? problems : `${text} ${problems}`];
}

function nodeHeadline() {
  const status = known.status;
  if (!status) return ['unknown', silentSince ? 'No node answers.' : 'Asking the cluster…'];
  if (silentSince) return ['unknown', `${status.node.name} is silent. What you see may no longer be true.`];
  const { voters, needed } = status.quorum;
  // Who is dead and how many voters are left must come from one reading.
  const alive = known.members?.members.filter(member => member.state === 'alive' && ['leader', 'voter'].includes(member.role)).length ?? status.quorum.alive;
  const named = state => (known.members?.members ?? []).filter(member => member.state === state).map(member => member.name);
  const [dead, suspects] = [named('dead'), named('suspect')];
  const gone = dead.length > 3 ? `${dead.length} nodes are dead` : dead.length ? `${dead.join(' and ')} ${dead.length > 1 ? 'are' : 'is'} dead` : '';
  if (status.fenced) return ['bad', `${status.node.name} is fenced off: ${status.fenced.reason}.`];
  if (status.storage !== 'ok') return ['bad', `The disk of ${status.node.name} fails: ${status.storage}.`];
  if (!status.leader && voters && alive < needed) {
    return ['bad', `${gone || 'Too many voters are away'}. ${alive} of ${voters} voters can decide nothing: it takes ${needed}.`];
  }
  if (!status.leader) return ['watch', `${gone ? `${gone}. ` : ''}No leader: the voters elect one.`];
  if (suspects.length) return ['watch', `${gone ? `${gone}, and ` : ''}${suspects.slice(0, 3).join(', ')} ${suspects.length > 1 ? 'do' : 'does'} not answer.`];
  if (dead.length) return ['watch', `${gone}. The others go on: ${status.leader.name} leads ${alive} of ${voters} voters.`];
  if (alive < voters) return ['watch', `${status.leader.name} leads, but only ${alive} of ${voters} voters are there.`];
  if (!voters) return ['watch', `${status.node.name} belongs to no cluster yet.`];
  return ['good', voters === 1 ? `All is well: ${status.leader.name} works alone.` : `All is well: ${status.leader.name} leads ${alive} of ${voters} voters.`];
}

/** The ellipse on which `n` members stand. An odd number leaves room below, and then the ring moves down by half of it. */
function ringOf(n) {
  const [rx, ry] = n > 24 ? [262, 190] : n === 3 ? [200, 180] : [200, 164];
  const lowest = n === 1 ? 0 : n === 2 ? 1 : n % 2 ? Math.cos(Math.PI / n) : 1;
  return { x: SIZE.width / 2, y: SIZE.height / 2 + 14 + (ry * (1 - lowest)) / 2, rx, ry };
}

function place(ring, i, n) {
  const angle = (2 * Math.PI * i) / n - (n === 2 ? Math.PI : Math.PI / 2);
  return { x: ring.x + ring.rx * Math.cos(angle), y: ring.y + ring.ry * Math.sin(angle), angle };
}

/** Draws into `container` what is known now. `choose` is called with a member's name. */
export function drawRing(container, choose, chosen) {
  const { status, members } = known;
  if (!status || !members) return;
  const perSecond = measure();
  const all = members.members.filter(member => member.state !== 'left' || Date.now() - stateOf(member).at < 20000);
  const pods = new Map();
  for (const pod of known.pods?.items ?? []) {
    if (['Succeeded', 'Failed'].includes(pod.status.phase) || !pod.spec.nodeName) continue;
    pods.set(pod.spec.nodeName, [...(pods.get(pod.spec.nodeName) ?? []), pod]);
  }
  const streams = flows();
  const speed = perSecond ? Math.max(0.35, Math.min(3, 8 / perSecond)) : 0;
  const signature = [
    all.map(m => [m.name, shownState(m), m.role, m.cordoned, m.rttMilliseconds?.toFixed(1), m.state === 'dead' ? Math.round((Date.now() - stateOf(m).at) / 1000) : 0,
      (pods.get(m.name) ?? []).map(pod => pod.status.phase + isReady(pod))]),
    streams, status.quorum, status.toleratedFailures, status.term, status.node.name, status.leader?.name, Math.round(perSecond), speed.toFixed(1), status.commitIndex, chosen,
    !!silentSince,
  ];
  redraw(container, signature, () => picture(all, pods, streams, perSecond, speed, choose, chosen));
}

const isReady = pod => (pod.status.containerStatuses ?? []).every(container => container.ready);

function picture(all, pods, streams, perSecond, speed, choose, chosen) {
  const status = known.status;
  const n = all.length;
  const size = n <= 8 ? 25 : n <= 24 ? 15 : n <= 60 ? 9 : 6;
  const centre = ringOf(n);
  const places = new Map(all.map((member, i) => [member.name, place(centre, i, n)]));
  const svg = s('svg', { viewBox: `0 0 ${SIZE.width} ${SIZE.height}`, role: 'img', 'text-anchor': 'middle', 'aria-label': headline()[1] });
  if (n > 2) svg.append(s('ellipse', { class: 'gossip', cx: centre.x, cy: centre.y, rx: centre.rx, ry: centre.ry }));

  // The log: entries flow from the leader into the middle, and from there to the others.
  for (const member of all) {
    if (!['leader', 'voter', 'learner'].includes(member.role)) continue;
    const at = places.get(member.name);
    const isThere = member.state === 'alive';
    const [from, to] = member.role === 'leader' ? [at, centre] : [centre, at];
    const path = `M${from.x} ${from.y}L${to.x} ${to.y}`;
    svg.append(s('path', { class: `spoke ${member.role} ${isThere ? '' : 'broken'}`, d: path }));
    if (isThere && speed && status.leader && (n <= 24 || member.role !== 'learner')) {
      const moving = s('path', { class: 'entries', d: path });
      moving.style.animationDuration = `${speed}s`;
      svg.append(moving);
    }
  }

  // Work: shards go from the root of a job to the nodes of its leaves.
  for (const flow of streams) {
    const [from, to] = [places.get(flow.from), places.get(flow.to)];
    if (!from || !to || from === to) continue;
    const bend = { x: (from.x + to.x) / 2 * 0.72 + centre.x * 0.28, y: (from.y + to.y) / 2 * 0.72 + centre.y * 0.28 };
    svg.append(s('path', { class: `flow kind${flow.kind}`, d: `M${from.x} ${from.y}Q${bend.x} ${bend.y} ${to.x} ${to.y}` }));
  }

  const { alive, voters } = status.quorum;
  const working = Math.min(alive, status.quorum.needed + status.toleratedFailures);
  svg.append(
    s('circle', { class: `log ${status.leader ? '' : 'bad'}`, cx: centre.x, cy: centre.y, r: 60 }),
    s('text', { class: 'strong', x: centre.x, y: centre.y - 17 }, status.leader ? `term ${status.term}` : 'no leader'),
    s('text', { x: centre.x, y: centre.y + 3 }, `${working} of ${voters} voters`),
    s('text', { class: 'faint', x: centre.x, y: centre.y + 22 }, perSecond ? `${count(perSecond < 10 ? Math.ceil(perSecond) : perSecond)} entries/s` : 'log at rest'));

  for (const member of all) svg.append(node(member, places.get(member.name), size, n, pods.get(member.name) ?? [], choose, chosen));
  return svg;
}

function node(member, at, size, n, pods, choose, chosen) {
  const status = known.status;
  const { at: changed, isNew } = stateOf(member);
  const isOwn = member.name === status.node.name;
  const isDown = ['dead', 'left'].includes(member.state);
  const isLabelled = n <= 24 || isOwn || member.role === 'leader' || shownState(member) !== 'alive' || chosen === member.name;
  const isFresh = isNew && Date.now() - changed < 4000;
  const group = s('g', {
    class: `node ${shownState(member)} ${member.role} ${chosen === member.name ? 'chosen' : ''} ${isFresh ? 'fresh' : ''}`, tabindex: 0, role: 'button',
    'aria-label': `${member.name}: ${shownState(member)}, ${member.role}`, transform: `translate(${at.x.toFixed(1)} ${at.y.toFixed(1)})`,
    onclick: () => choose(member.name), onkeydown: event => event.key === 'Enter' && choose(member.name),
  });
  group.append(s('title', null, `${member.name} ${member.address}: ${shownState(member)}, ${member.role}`));
  if (isOwn) group.append(s('circle', { class: 'own', r: size + 6 }));
  group.append(s('circle', { class: 'disc', r: size }));
  if (isDown) {
    const d = size * 0.38;
    group.append(s('path', { class: 'cross', d: `M${-d} ${-d}L${d} ${d}M${d} ${-d}L${-d} ${d}` }));
  } else if (size >= 15) {
    group.append(s('text', { class: 'badge', y: 1 }, member.role === 'leader' ? '★' : member.role === 'voter' ? '✓' : ''));
  }
  if (!isLabelled) return group;
  // Labels stand outside of the ring, beside the node or above and below it.
  const side = Math.abs(Math.cos(at.angle)) < 0.35 ? 0 : Math.sign(Math.cos(at.angle));
  const up = Math.sin(at.angle) < 0;
  const x = side * (size + 13);
  let y = side ? -9 : up ? -(size + (n > 24 ? 12 : 42)) : size + 20;
  const anchor = side === 0 ? 'middle' : side > 0 ? 'start' : 'end';
  const lines = [s('text', { class: 'name', x, y, 'text-anchor': anchor }, member.name)];
  const what = isDown ? `${member.state} for ${span(Date.now() - changed)}`
    : member.state === 'suspect' ? 'does not answer'
      : [member.role === 'none' ? 'member' : member.role === 'leader' ? 'leads' : member.role, member.reason && member.condition, member.cordoned && 'cordoned',
        !member.reason && (isOwn ? 'you ask this node' : member.rttMilliseconds != null && `${member.rttMilliseconds.toFixed(1)} ms`)].filter(Boolean).join(' · ');
  if (n <= 24) lines.push(s('text', { class: 'what', x, y: (y += 16), 'text-anchor': anchor }, what));
  group.append(...lines);
  // One dot for each pod.
  if (n <= 12 && pods.length && !isDown) {
    const shown = pods.slice(0, 12);
    const width = (shown.length - 1) * 9;
    const first = side === 0 ? -width / 2 : side > 0 ? x + 4 : x - 4 - width;
    y += 13;
    shown.forEach((pod, i) => group.append(
      s('circle', { class: `pod ${pod.status.phase} ${isReady(pod) ? '' : 'unready'}`, cx: first + i * 9, cy: y, r: 3.2 }, s('title', null, `${pod.metadata.name}: ${pod.status.phase}`))));
    if (pods.length > 12) group.append(s('text', { class: 'what', x: first + width + 8, y: y + 4, 'text-anchor': 'start' }, `+${pods.length - 12}`));
  }
  return group;
}

export const legend = () => h('p', { class: 'legend' },
  h('span', null, h('i', { class: 'dot leader' }), 'leader'), h('span', null, h('i', { class: 'dot voter' }), 'voter'),
  h('span', null, h('i', { class: 'dot learner' }), 'other member'), h('span', null, h('i', { class: 'dot pod' }), 'pod'),
  h('span', null, h('i', { class: 'dash' }), 'entries of the log'), h('span', null, h('i', { class: 'dash work' }), 'shards'));
