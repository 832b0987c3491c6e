// The logs that the cluster stores, also of pods that are gone. The address holds the filter: #/logs?workload=deployment/web.
import { clock, count, h, list, redraw } from './dom.js';
import { ask } from './feed.js';

const FIELDS = [['workload', 'deployment/web'], ['selector', 'app=web'], ['pod', 'web-0'], ['container', 'app']];
const PAGE = 500;
const LIMIT = 5000;

export const storedLogs = (filter, text) => h('a', { href: `#/logs?${new URLSearchParams(filter)}` }, text);

export class LogView {
  constructor() {
    this.inputs = new Map(FIELDS.map(([name, placeholder]) => [name, h('input', { type: 'search', placeholder, spellcheck: 'false' })]));
    this.inputs.set('until', h('input', { type: 'datetime-local', step: 1 }));
    this.state = h('span', { class: 'as-of' });
    this.older = h('button', { type: 'button', onclick: () => { this.wanted = Math.min(LIMIT, this.wanted + PAGE); this.askedAt = 0; } }, 'older lines');
    this.body = h('pre', { class: 'log stored', tabindex: 0, 'aria-label': 'Stored logs' });
    this.element = h('section', { class: 'panel' },
      h('div', { class: 'title' }, h('h1', null, 'Stored logs'), this.older, h('div', { class: 'grow' }), this.state),
      h('div', { class: 'title', onchange: () => this.choose() }, [...this.inputs].map(([name, input]) => h('label', { class: 'faint' }, `${name} `, input))), this.body);
  }

  choose() {
    const values = [...this.inputs].filter(([, input]) => input.value.trim()).map(([name, { value }]) => [name, name === 'until' ? new Date(value).toISOString() : value.trim()]);
    location.hash = `#/logs?${new URLSearchParams(values)}`;
  }

  draw() {
    const filter = location.hash.split('?')[1] ?? '';
    if (filter !== this.filter) {
      Object.assign(this, { filter, wanted: PAGE, askedAt: 0 });
      const values = new URLSearchParams(filter);
      const until = new Date(values.get('until') ?? NaN);
      for (const [name] of FIELDS) this.inputs.get(name).value = values.get(name) ?? '';
      this.inputs.get('until').value = isNaN(until) ? '' : new Date(until - until.getTimezoneOffset() * 60000).toISOString().slice(0, 19);
    }
    // Lines do not move under a reader who has scrolled up.
    if (!this.isReading && (!this.askedAt || (Date.now() - this.askedAt > 2000 && this.isAtEnd()))) this.read();
  }

  isAtEnd() { return this.body.scrollTop + this.body.clientHeight > this.body.scrollHeight - 30; }

  async read() {
    const { filter, wanted } = this;
    Object.assign(this, { isReading: true, askedAt: Date.now() });
    const query = [...new URLSearchParams(filter)].map(pair => pair.map(encodeURIComponent).join('=')).join('&');
    try {
      const lines = [];
      let page = null;
      do {
        page = await ask(`/v1/logs?${query}&last=1&limit=${wanted - lines.length}${page ? `&after=${page.next}` : ''}`, 10000);
        lines.push(...page.lines);
      } while (page.next && lines.length < wanted);
      this.older.hidden = !page.next || wanted >= LIMIT;
      this.state.className = page.missing.length ? 'watch' : 'as-of';
      this.state.textContent = `${page.next ? 'the last ' : ''}${count(lines.length)} lines${page.missing.length ? `, no answer from ${list(page.missing)}` : ''} · ${clock(Date.now())}`;
      this.show(lines.reverse());
    } catch (error) {
      this.state.textContent = '';
      redraw(this.body, error.message, () => h('span', { class: 'bad' }, error.message));
    }
    this.isReading = false;
  }

  show(lines) {
    const below = this.body.scrollHeight - this.body.scrollTop;
    const wasAtEnd = this.isAtEnd();
    const isNew = redraw(this.body, [lines.length, lines[0], lines.at(-1)], () => (lines.length ? lines.map(line => [
      h('span', { class: 'faint', title: `${line.time} on ${line.node}` }, `${clock(Date.parse(line.time), 3)} ${line.pod}/${line.container}  `), h('span', { class: line.stream === 'stderr' && 'err' }, `${line.text}\n`)])
      : h('span', { class: 'faint' }, 'No stored line matches. The cluster keeps the logs of failed Jobs, and of pods with the sidecar: coterie sidecar logs --to coterie:')));
    if (isNew) this.body.scrollTop = wasAtEnd ? this.body.scrollHeight : this.body.scrollHeight - below;
  }
}
