// What pods are made of: each container with its role, its command and what it talks to. Patterns are shown as these ordinary pods.
import { count, h, link, plural, redraw } from './dom.js';
import { quote } from './commands.js';
import { known } from './feed.js';
import { peersOf, peersOfPod, servicesBefore, wordsOf } from './peers.js';

const GROUPS = 10;
const PODS_AT_FIRST = 8;

/** @type {(pod: object) => object[]} */
export const specsOf = ({ spec }) => [...spec.initContainers ?? [], ...spec.containers ?? []];
/** @type {(pod: object) => object[]} */
export const statusesOf = ({ status }) => [...status.initContainerStatuses ?? [], ...status.containerStatuses ?? []];

/** @type {() => Array} A part of the signature of whatever shows peers. */
export const serviceSignature = () => [known.servicesProblem, known.services?.items.map(({ metadata, spec }) => [metadata.name, spec.selector])];

/** @type {(relations: import('./peers.js').Relation[]) => HTMLElement|false} */
const relationList = relations => relations.length > 0
  && h('dl', { class: 'peers' }, relations.map(([verb, objects]) => [h('dt', null, verb), h('dd', null, objects.map(object => h('div', null, object)))]));

/** @type {(pod: object) => HTMLElement|false} */
export const podPeers = pod => relationList(peersOfPod(pod.metadata ?? {}));

/**
 * @param {object} spec
 * @param {string|undefined} role The node decides it, so it is unknown until the pod has started.
 * @param {*} [state] Follows the name.
 * @param {*} [more] Ends the block.
 * @returns {HTMLElement}
 */
export function containerBlock(spec, role, state, more) {
  // A line would break after the dashes of an option, unless each word is a box.
  const line = wordsOf(spec).map(word => [h('span', null, quote(word)), ' ']);
  return h('div', { class: 'container', 'data-role': role }, h('b', null, spec.name), role && [' ', h('span', { class: 'role' }, role)], state,
    h('code', { class: 'runs' }, !spec.command && h('i', { class: 'faint' }, `the command of ${spec.image} `), line), relationList(peersOf(spec)), more);
}

/** @type {(pods: object[]) => object[][]} Replicas are alike, so their containers are shown once. A rollout has two such groups. */
function alike(pods) {
  const groups = new Map();
  for (const pod of pods) {
    const key = JSON.stringify([specsOf(pod).map(spec => [spec.name, spec.image, spec.command, spec.args, spec.restartPolicy]), pod.spec.containers.length,
      pod.metadata.annotations?.['coterie.internal/allow'], servicesBefore(pod.metadata.labels).map(service => service.metadata.name)]);
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(pod);
  }
  return [...groups.values()];
}

/** @type {(pod: object, roles?: Map<string, string>) => Array} */
const parts = (pod, roles = new Map()) => [podPeers(pod), specsOf(pod).map(spec => containerBlock(spec, roles.get(spec.name)))];

/**
 * The pods of a workload. `draw` gets them, and the template, which is shown while there are none.
 * @returns {{element: HTMLElement, draw: (pods: object[], template: object|undefined) => void}}
 */
export function composition() {
  const element = h('div', { class: 'composition' });
  let showsAll = false;
  let drawnFrom = [];
  const podLine = pod => [pod.metadata.name, ` ${pod.status.phase}${pod.spec.nodeName ? ` on ${pod.spec.nodeName}` : ''}`];
  const groupBox = ({ lines, model, roles }) => h('div', { class: 'group' },
    h('ul', { class: 'plain' }, lines.slice(0, showsAll ? Infinity : PODS_AT_FIRST).map(([name, state]) => h('li', null, link('pods', name), h('span', { class: 'faint' }, state)))),
    !showsAll && lines.length > PODS_AT_FIRST && h('button', { type: 'button', onclick: () => { showsAll = true; drawnFrom = []; } }, `show all ${count(lines.length)}`),
    lines.length > 1 && h('p', { class: 'faint' }, 'Each of these pods:'), parts(model, new Map(roles)));
  const draw = (pods, template) => {
    // The page draws four times a second, and grouping hundreds of pods is needed only for new documents.
    const sources = [known.pods, known.services, known.servicesProblem, template];
    if (drawnFrom.length && sources.every((source, i) => source === drawnFrom[i])) return;
    drawnFrom = sources;
    const groups = alike(pods.toSorted((a, b) => a.metadata.name.localeCompare(b.metadata.name, 'en', { numeric: true }))).map(group => ({
      lines: group.map(podLine), model: { metadata: group[0].metadata, spec: group[0].spec },
      roles: group.map(statusesOf).find(statuses => statuses.some(status => status.role))?.map(status => [status.name, status.role]),
    }));
    redraw(element, [groups, template, showsAll, serviceSignature()], () => [h('h3', null, plural(pods.length, 'pod')), groups.slice(0, GROUPS).map(groupBox),
      groups.length > GROUPS && h('p', { class: 'faint' }, `and ${plural(groups.slice(GROUPS).flatMap(group => group.lines).length, 'other pod')}: see the Pods view`),
      !pods.length && template && h('div', { class: 'group' }, h('p', { class: 'faint' }, 'A new pod:'), parts(template))]);
  };
  return { element, draw };
}
