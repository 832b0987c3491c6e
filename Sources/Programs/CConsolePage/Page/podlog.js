// The log of one container, live or from the run before. Lines are drawn once per frame, in blocks, because laying out the
// whole log for each line would not keep up with a busy pod.
import { h } from './dom.js';

const LINES = 2000;
const BLOCK = 100;

export class PodLog {
  constructor(pod) {
    this.pod = pod;
    this.element = h('pre', { class: 'log', tabindex: 0, 'aria-label': 'Log' });
    this.state = h('span', { class: 'faint' });
    this.source = null;
    this.pending = [];
    this.frame = 0;
  }

  /** Shows the container's log from now on, instead of what was shown. */
  open(container, isPrevious) {
    this.close();
    this.element.replaceChildren();
    const source = new EventSource(`/v1/pods/${encodeURIComponent(this.pod)}/logs?follow=1&tail=${isPrevious ? `${LINES}&previous=1` : 200}&container=${encodeURIComponent(container)}`);
    this.source = source;
    this.state.textContent = isPrevious ? 'of the run before' : 'live';
    source.onmessage = message => this.add(JSON.parse(message.data));
    source.addEventListener('missed', message => this.add({ stream: 'stderr', text: `(${JSON.parse(message.data)})` }));
    source.addEventListener('end', message => {
      source.close();
      this.state.textContent = JSON.parse(message.data) || (isPrevious ? 'of the run before' : 'ended');
    });
    source.onerror = () => { source.close(); this.state.textContent = 'the stream of the log broke'; };
  }

  close() {
    this.source?.close();
    cancelAnimationFrame(this.frame);
    this.frame = 0;
    this.pending = [];
  }

  add(line) {
    // A hidden page draws no frames, so the lines that would be dropped anyway are dropped here.
    if (this.pending.push(line) > 2 * LINES) this.pending.splice(0, LINES);
    this.frame ||= requestAnimationFrame(() => this.draw());
  }

  draw() {
    const log = this.element;
    const isLow = log.scrollTop + log.clientHeight > log.scrollHeight - 30;
    // What is shown would otherwise have a gap.
    if (this.pending.length > LINES) log.replaceChildren();
    for (const line of this.pending.slice(-LINES)) {
      if (!log.lastChild || log.lastChild.childElementCount >= BLOCK) log.append(h('div'));
      log.lastChild.append(h('span', { class: line.stream === 'stderr' ? 'err' : '', title: `${line.container ?? ''} ${line.time ?? ''}` }, `${line.text}\n`));
    }
    while (log.childElementCount > LINES / BLOCK + 1) log.firstChild.remove();
    if (isLow) log.scrollTop = log.scrollHeight;
    this.frame = 0;
    this.pending = [];
  }
}
