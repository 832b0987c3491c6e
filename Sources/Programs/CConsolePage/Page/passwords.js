// Hides the credentials in users' commands, because a console is often on a shared screen.
import { known } from './feed.js';

/**
 * Hides what is in URLs and in a log sidecar's headers.
 * @param {string[]} words
 * @returns {string[]}
 */
export function withoutPasswords(words) {
  return words.map((word, i) => {
    if (words[i - 1] === '--header' || word.startsWith('--header=')) return word.replace(/:.*/s, ': ***');
    // A word that is one URL may have spaces in its password. In a script, a space ends the URL.
    return word.replace(/^([\w+=-]+:\/\/)[^/]*@/, '$1***@').replace(/:\/\/(?:[^\s/:]*:\S*|[^\s/]*)@/g, '://***@')
      .replace(/([?&][\w-]{0,40}(?:pass|pwd|secret|token|key)[\w-]{0,40}=)[^\s&]*/gi, '$1***');
  });
}

/** @type {(container: object) => boolean} */
function hasPassword({ command = [], args = [] }) {
  const words = [...command, ...args];
  return withoutPasswords(words).some((word, i) => word !== words[i]);
}

/**
 * The description of a change quotes a piece of the old and the new command. That piece may lie inside a password, where
 * nothing marks it as one. So it is left out whenever the workload's pods have a password, or are not known yet.
 * @param {string} text
 * @param {{kind: string, name: string}} workload
 * @returns {string}
 */
export function withoutQuotedPasswords(text, { kind, name }) {
  return text.replace(/(\.(?:command|args)): (.*?)(\)?)$/s, (all, field, quoted, end) => {
    const isSafe = !/@|:\/\/[^\s/:]*:(?!\d+(?:[\s/]|$))/.test(quoted) && withoutPasswords([quoted])[0] === quoted
      && known.pods?.items.every(({ metadata, spec }) => !metadata.ownerReferences?.some(owner => owner.kind === kind && owner.name === name)
        || ![...spec.initContainers ?? [], ...spec.containers].some(hasPassword));
    return isSafe ? all : field + end;
  });
}
