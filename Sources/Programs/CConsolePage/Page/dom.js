// Elements, numbers and times as text, and colours for canvases. Whatever comes from the cluster is set as text, never as HTML.

export const $ = (selector, root = document) => root.querySelector(selector);

function fill(element, properties, children) {
  for (const [name, value] of Object.entries(properties ?? {})) {
    if (value == null || value === false) continue;
    if (name.startsWith('on')) element.addEventListener(name.slice(2), value);
    else if (name === 'text') element.textContent = value;
    else element.setAttribute(name, value === true ? '' : value);
  }
  element.append(...children.flat(9).filter(child => child != null && child !== false));
  return element;
}

/** An HTML element: h('a', {href, class, onclick}, children…). */
export const h = (tag, properties, ...children) => fill(document.createElement(tag), properties, children);

/** An SVG element. */
export const s = (tag, properties, ...children) =>
  fill(document.createElementNS('http://www.w3.org/2000/svg', tag), properties, children);

const drawn = new WeakMap();

/** Builds the content of an element anew if `signature` has changed since the last time. */
export function redraw(element, signature, build) {
  const text = typeof signature === 'string' ? signature : JSON.stringify(signature);
  if (drawn.get(element) === text) return false;
  drawn.set(element, text);
  element.replaceChildren(...[build()].flat(9).filter(child => child != null && child !== false));
  return true;
}

// Text

/** 12 345, with a thin space between the thousands. */
export const count = n => String(Math.round(n ?? 0)).replace(/\B(?=(\d{3})+$)/g, '\u2009');

export const plural = (n, one, many = one + 's') => `${count(n)} ${n === 1 ? one : many}`;

export function bytes(n) {
  if (n == null) return '–';
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  let i = 0;
  while (n >= 1024 && i < 4) { n /= 1024; i++; }
  return `${n < 10 && i ? n.toFixed(1) : Math.round(n)} ${units[i]}`;
}

/** A duration of so many milliseconds. */
export function span(ms) {
  if (ms == null || !isFinite(ms)) return '–';
  ms = Math.max(0, ms);
  if (ms < 10) return `${ms.toFixed(1)} ms`;
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < 9950) return `${(ms / 1000).toFixed(1)} s`;
  const seconds = Math.round(ms / 1000);
  if (seconds < 120) return `${seconds} s`;
  const minutes = Math.floor(seconds / 60);
  if (minutes < 120) return `${minutes} min ${seconds % 60 ? `${seconds % 60} s` : ''}`.trim();
  const hours = Math.floor(minutes / 60);
  return hours < 48 ? `${hours} h ${minutes % 60} min` : `${Math.floor(hours / 24)} days`;
}

const two = n => String(n).padStart(2, '0');

/** The time of day, by the clock and in the zone of the reader. */
export function clock(time, digits = 0) {
  const date = new Date(time);
  const text = `${two(date.getHours())}:${two(date.getMinutes())}:${two(date.getSeconds())}`;
  return digits ? `${text}.${String(date.getMilliseconds()).padStart(3, '0').slice(0, digits)}` : text;
}

/** "a", "a and b", "a, b and c", "a, b and 7 more". */
export function list(names, limit = 3) {
  if (names.length > limit + 1) return `${names.slice(0, limit).join(', ')} and ${names.length - limit} more`;
  return names.length < 2 ? names.join('') : `${names.slice(0, -1).join(', ')} and ${names.at(-1)}`;
}

export const link = (kind, name, text = name) => h('a', { href: `#/${kind}/${encodeURIComponent(name)}` }, text);

// Colours

const probe = document.createElement('i');
let colours = new Map();

/** The present value of a colour of style.css, for canvases. */
export function colour(name) {
  let value = colours.get(name);
  if (!value) {
    if (!probe.isConnected) document.body.append(probe);
    probe.hidden = true;
    probe.style.color = `var(--${name})`;
    value = getComputedStyle(probe).color;
    colours.set(name, value);
  }
  return value;
}

const dark = matchMedia('(prefers-color-scheme: dark)');
const listeners = new Set();

/** Calls `listener` when all colours have changed, until the function that it returns is called. */
export function onTheme(listener) {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

function themeChanged() {
  colours = new Map();
  for (const listener of listeners) listener();
}
dark.addEventListener('change', themeChanged);

/** Light or dark, whatever the system says, until the next visit of another browser. */
export function setTheme(theme) {
  document.documentElement.style.colorScheme = theme ?? '';
  if (theme) localStorage.setItem('theme', theme);
  themeChanged();
}
export const isDark = () => (document.documentElement.style.colorScheme || (dark.matches ? 'dark' : 'light')) === 'dark';
if (localStorage.getItem('theme')) document.documentElement.style.colorScheme = localStorage.getItem('theme');

export const KINDS = 8;
export const kinds = new Map();

/** The number of the colour of a job or tube: the same for as long as the page is open. */
export function kindOf(name) {
  if (!kinds.has(name)) kinds.set(name, kinds.size % KINDS);
  return kinds.get(name);
}

/** Makes a canvas as sharp as the screen, and gives its context with the size in CSS pixels. */
export function prepare(canvas, height, width = canvas.clientWidth) {
  const ratio = devicePixelRatio || 1;
  const [w, h] = [Math.round(width * ratio), Math.round(height * ratio)];
  if (canvas.width !== w || canvas.height !== h) {
    canvas.width = w;
    canvas.height = h;
    canvas.style.height = `${height}px`;
  }
  const context = canvas.getContext('2d');
  context.setTransform(ratio, 0, 0, ratio, 0, 0);
  context.clearRect(0, 0, width, height);
  return { context, width, height };
}
