// Commands to copy into a shell. Names come from users and from links, so each one is quoted.
import { h, redraw } from './dom.js';
import { known } from './feed.js';

/** @type {(word: string) => string} */
export const quote = word => (/^[\w+.\/:,@-]+$/.test(word) ? word : `'${word.replace(/['\\]/g, "'\\$&'")}'`);

/** Quotes do not help if a name looks like an option, or has characters that act on a terminal. */
const UNSAFE = /^-|[\p{Cc}\p{Bidi_Control}\u2028\u2029]/u;

/**
 * A template tag: command`drain ${name}` is that command of `coterie` for this cluster, with a button that copies it.
 * @param {TemplateStringsArray} parts
 * @param {...(string|number)} names
 * @returns {HTMLElement|string} Empty if no safe command exists.
 */
export function command(parts, ...names) {
  const words = names.map(String);
  return words.some(word => UNSAFE.test(word)) ? '' : commandLine(`coterie ${String.raw(parts, ...words.map(quote))}`);
}

/**
 * The same for a whole command whose words are quoted already.
 * @param {string} line
 */
export function commandLine(line) {
  const cluster = known.status?.cluster.name;
  if (!cluster || UNSAFE.test(cluster) || UNSAFE.test(line)) return '';
  const text = `COTERIE_CLUSTER=${quote(cluster)} ${line}`;
  const button = h('button', { type: 'button', title: 'Copy', 'aria-label': `Copy: ${text}` }, 'copy');
  button.addEventListener('click', async () => {
    try {
      await navigator.clipboard.writeText(text);
    } catch {
      // Browsers offer the clipboard on this machine and over HTTPS only.
      getSelection().selectAllChildren(button.previousSibling);
      document.execCommand('copy');
    }
    button.textContent = 'copied';
    setTimeout(() => (button.textContent = 'copy'), 1200);
  });
  return h('div', { class: 'command' }, h('code', null, text), button);
}

/**
 * Draws the commands for an object, again whenever `state` changes.
 * @param {HTMLElement} element
 * @param {string|boolean|undefined} state Falsy if the object does not exist: then nothing is offered.
 * @param {() => Array<HTMLElement|string>} build
 */
export function drawCommands(element, state, build) {
  redraw(element, [state, known.status?.cluster.name], () => {
    const commands = state ? build().flat().filter(Boolean) : [];
    return commands.length ? [h('h3', null, 'Commands'), commands] : [];
  });
}
