// What a pod talks to, as its specification tells: the options of Coterie's own containers, its permissions, and the Services in front.
import { link } from './dom.js';
import { known } from './feed.js';
import { withoutPasswords } from './passwords.js';

/** @typedef {[string, Array<HTMLElement|string>]} Relation A verb, and its objects. */

const NAMESPACE = 'coterie.internal/namespace';
const LEADER = 'coterie.internal/leader';

/** @type {(service: object) => boolean} */
export const isForLeader = ({ spec }) => spec.selector?.[LEADER] === 'true';

/**
 * The Services that select these labels. Their endpoints would not do, because those omit a pod that is not ready.
 * @param {Object<string, string>} [labels]
 * @returns {object[]}
 */
export function servicesBefore(labels = {}) {
  return (known.services?.items ?? []).filter(service => {
    const selector = service.spec.selector ?? {};
    return Object.keys(selector).length > 0 && (selector[NAMESPACE] ?? 'default') === (labels[NAMESPACE] ?? 'default')
      && Object.entries(selector).every(([key, value]) => labels[key] === value || (key === LEADER && isForLeader(service)));
  });
}

/** @type {(container: object) => string[]} */
export const wordsOf = container => withoutPasswords([...container.command ?? [], ...container.args ?? []]);

/** @type {(address: string) => HTMLElement|string} An address or URL, as a link if its host is a Service. */
function server(address) {
  const host = address.match(/^(?:[\w+]+:\/\/)?(?:\*\*\*@)?([\w-]+)(?:\.default(?:\.svc[\w.]*)?)?(?:[:/]|$)/)?.[1];
  return known.services?.items.some(service => service.metadata.name === host) ? link('services', host, address) : address;
}

/**
 * What a container talks to. Empty unless it runs one of Coterie's commands, since nothing tells that of other programs.
 * @param {object} container
 * @returns {Relation[]}
 */
export function peersOf(container) {
  const [program = '', subcommand, ...rest] = wordsOf(container);
  if (program.split('/').at(-1) !== 'coterie') return [];
  // The words behind -- belong to the user's program.
  const words = rest.includes('--') ? rest.slice(0, rest.indexOf('--')) : rest;
  const values = option => words.flatMap((word, i) => (word === option ? words.slice(i + 1, i + 2) : word.startsWith(`${option}=`) ? [word.slice(option.length + 1)] : []));
  const servers = option => values(option).map(server);
  const operand = words.slice(0, 1).filter(word => !word.startsWith('-'));
  const queues = lists => ['takes jobs from', lists.flatMap(list => list.split(',')).map(name => link('queues', name, `queue ${name}`))];
  const elections = names => ['campaigns in', names.map(name => link('elections', name, `election ${name}`))];
  const relations = () => {
    switch (subcommand) {
      case 'worker': return [queues(values('--tube'))];
      case 'work': return [queues(operand)];
      case 'elector': return [elections(values('--election'))];
      case 'elect': return [elections(operand)];
      case 'ambassador': return [['relays to', words[0] === 'queue' ? ['the cluster’s queues'] : [...servers('--to'), ...values('--service')]],
        ['master', servers('--master')], ['replicas', servers('--replica')], ['sentinels', servers('--sentinel')], ['finds servers at', servers('--discover')]];
      case 'sidecar': return [['reads', [...values('--container').map(name => `the log of ${name}`), ...values('--file')]],
        ['ships logs to', values('--to').map(target => (target === 'coterie:' ? 'the cluster’s log store' : server(target)))]];
      case 'adapter': return [['reads', values('--watch')], ['writes to', values('--out')]];
      case 'service-root': return [['asks the leaves at', values('--leaf-address')]];
      case 'root': case 'leaf': return [['works for', values('--gather').map(id => link('gathers', id, `job ${id}`))]];
      default: return [];
    }
  };
  return relations().filter(([, objects]) => objects.length > 0);
}

/**
 * What concerns the whole pod. Its permissions name the queues and elections that the user's own programs may reach.
 * @param {{labels?: object, annotations?: object}} metadata Of a pod or a template.
 * @returns {Relation[]}
 */
export function peersOfPod({ labels, annotations }) {
  const services = servicesBefore(labels).map(service => link('services', service.metadata.name, `Service ${service.metadata.name}${isForLeader(service) ? ' (while it leads)' : ''}`));
  const allowed = (annotations?.['coterie.internal/allow'] ?? '').split(',').flatMap(permission => {
    const [, kind, name, use] = permission.trim().match(/^(queue|election):(.+?)(?::(\w+))?$/) ?? [];
    const text = `${kind} ${name}${use ? ` (${use})` : ''}`;
    return !kind ? [] : name.endsWith('*') ? [text] : [link(`${kind}s`, name, text)];
  });
  return [['behind', known.servicesProblem ? [`unknown: ${known.servicesProblem}`] : services], ['may use', allowed]].filter(([, objects]) => objects.length > 0);
}
