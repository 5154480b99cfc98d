// The canvas: nodes in a circle, messages in flight, expiring leases, and the file in the centre.

import { ROUTINE } from './run.js';

/** @typedef {import('./run.js').Run} Run */
/** @typedef {import('./run.js').Write} Write */

/** Lease duration, in microseconds. */
const LEASE_US = 2_000_000;
/** Latency with which a lost message is drawn, in microseconds. */
const LOST_LATENCY_US = 3000;
/** Maximum number of messages drawn per frame. */
const MAX_MESSAGES = 1500;
/** Maximum latency to search back for: a slow network on both ends. */
const MAX_LATENCY_US = 850_000;

/** How long brief events stay visible, in real microseconds. */
const LINGER_US = 350_000;

/**
 * Duration of a write's animation, in simulated microseconds.
 * @param {number} speed
 */
export const flightTimeAt = (speed) => Math.max(LINGER_US * speed, 3000);

const COLOURS = ['paper', 'ink', 'soft', 'leads', 'paused', 'bad', 'node', 'wire', 'accent'];

export class Stage {
  /** @param {HTMLCanvasElement} canvas */
  constructor(canvas) {
    const ctx = canvas.getContext('2d');
    if (!ctx) throw new Error('this browser cannot draw');
    this.canvas = canvas;
    this.ctx = ctx;
    this.width = 0;
    this.height = 0;
    /** @type {Record<string, string>} */
    this.colours = {};
    matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => this.loadColours());
    this.loadColours();
  }

  loadColours() {
    const style = getComputedStyle(document.documentElement);
    for (const name of COLOURS) this.colours[name] = style.getPropertyValue(`--${name}`).trim();
  }

  /** Resizes the canvas to its element, in device pixels. */
  resize() {
    const { clientWidth, clientHeight } = this.canvas;
    const ratio = window.devicePixelRatio || 1;
    const [width, height] = [Math.round(clientWidth * ratio), Math.round(clientHeight * ratio)];
    if (this.canvas.width !== width || this.canvas.height !== height) {
      [this.canvas.width, this.canvas.height] = [width, height];
    }
    this.ctx.setTransform(ratio, 0, 0, ratio, 0, 0);
    [this.width, this.height] = [clientWidth, clientHeight];
  }

  /**
   * The position of a node. The index after the last node is the shared service.
   * @param {number} node
   * @param {number} nodes
   */
  position(node, nodes) {
    if (node >= nodes) return [this.width / 2, this.height * 0.28];
    const angle = (node / nodes) * 2 * Math.PI - Math.PI / 2;
    const distance = Math.min(this.width, this.height) / 2 - (nodes > 40 ? 14 : 54);
    return [this.width / 2 + distance * Math.cos(angle), this.height / 2 + distance * Math.sin(angle)];
  }

  /** @param {number} nodes */
  radius(nodes) {
    if (nodes > 200) return 2.5;
    if (nodes > 40) return 6;
    return nodes > 12 ? 15 : 23;
  }

  /**
   * The node at a point in client coordinates.
   * @param {number} x
   * @param {number} y
   * @param {number} nodes
   */
  nodeAt(x, y, nodes) {
    const box = this.canvas.getBoundingClientRect();
    let best = null;
    let minDistance = Math.max(this.radius(nodes) + 12, 16);
    for (let node = 0; node < nodes; node += 1) {
      const [nx, ny] = this.position(node, nodes);
      const distance = Math.hypot(nx - (x - box.left), ny - (y - box.top));
      if (distance < minDistance) [best, minDistance] = [node, distance];
    }
    return best;
  }

  /**
   * @param {Run} run
   * @param {number} speed
   * @param {number | null} selected
   */
  draw(run, speed, selected) {
    this.resize();
    this.ctx.clearRect(0, 0, this.width, this.height);
    this.drawMessages(run, LINGER_US * speed);
    this.drawFile(run, flightTimeAt(speed));
    if (run.way === 'ephemeral') this.drawService(run);
    for (let node = 0; node < run.nodes; node += 1) this.drawNode(run, node, selected);
    const leader = run.leader();
    // In a large cluster, redraw the leader on top of its neighbours.
    if (run.nodes > 40 && leader != null) this.drawNode(run, leader, selected);
  }

  /**
   * @param {Run} run
   * @param {number} linger
   */
  drawMessages(run, linger) {
    const { ctx, colours } = this;
    const { messages, words } = run.trace;
    const now = run.time;
    let drawn = 0;
    // Of the delivered routine messages, draw only the latest per link.
    const arrived = new Set();
    for (let index = run.messagesSent() - 1; index >= 0 && drawn < MAX_MESSAGES; index -= 1) {
      const [sent, flight, from, to, word] = messages[index];
      if (sent + MAX_LATENCY_US + linger < now) break;
      const latency = flight ?? LOST_LATENCY_US;
      if (sent + latency + linger < now) continue;
      const progress = Math.min(1, (now - sent) / latency);
      const link = from * (run.nodes + 1) + to;
      const isRoutine = ROUTINE.has(words[word]);
      if (progress === 1 && isRoutine) {
        if (arrived.has(link)) continue;
        arrived.add(link);
      }
      const opacity = now > sent + latency ? 1 - (now - sent - latency) / linger : 1;
      const [x1, y1] = this.position(from, run.nodes);
      const [x2, y2] = this.position(to, run.nodes);
      const reach = flight == null ? progress * 0.5 : progress;
      const [x, y] = [x1 + (x2 - x1) * reach, y1 + (y2 - y1) * reach];
      ctx.globalAlpha = opacity * (isRoutine ? 0.22 : 0.85) * (run.nodes > 200 ? 0.6 : 1);
      ctx.strokeStyle = flight == null ? colours.bad : colours.wire;
      ctx.lineWidth = isRoutine ? 1 : 1.5;
      ctx.setLineDash(flight == null ? [4, 4] : []);
      ctx.beginPath();
      ctx.moveTo(x1, y1);
      ctx.lineTo(x, y);
      ctx.stroke();
      if (run.nodes <= 12 && progress < 1) {
        ctx.fillStyle = ctx.strokeStyle;
        ctx.beginPath();
        ctx.arc(x, y, 4, 0, 7);
        ctx.fill();
        // Label messages only when playback is slow enough to read them.
        if (linger < 40_000 && !isRoutine) this.drawText(words[word], x + 7, y - 6, 12, colours.ink);
      }
      drawn += 1;
    }
    ctx.globalAlpha = 1;
    ctx.setLineDash([]);
  }

  /**
   * Draws writes in flight to the file, and briefly after they arrive.
   * @param {Run} run
   * @param {Write[]} writes
   * @param {number} flight
   */
  drawWrites(run, writes, flight) {
    const { ctx, colours } = this;
    const [x, y] = [this.width / 2, this.height / 2];
    const visible = writes.filter((write) => run.time - write.arrived <= flight * 3);
    for (const write of visible) {
      const progress = Math.min(1, (run.time - write.arrived) / flight);
      const [nx, ny] = this.position(write.node, run.nodes);
      const reach = progress * (write.verdict === 'refused' ? 0.62 : 0.8);
      const [px, py] = [nx + (x - nx) * reach, ny + (y - ny) * reach];
      const isStale = write.verdict !== 'kept';
      const size = isStale ? 16 : 10;
      ctx.fillStyle = isStale ? colours.bad : colours.leads;
      ctx.fillRect(px - size / 2, py - size / 2, size, size);
      // Label only the first one.
      if (isStale && write === visible[0]) {
        this.drawText('old write', px + (nx < x ? -44 : 44), py + 5, 13, colours.bad, 'center', true);
      }
    }
  }

  /**
   * Draws the file that leaders write to, with its write counts.
   * @param {Run} run
   * @param {number} flight
   */
  drawFile(run, flight) {
    const { ctx, colours } = this;
    const [x, y] = [this.width / 2, this.height / 2];
    const isSmall = run.nodes > 40 || this.width < 420;
    const [w, h] = isSmall ? [60, 74] : [84, 104];
    const { kept, overwrote, refused, highest, staleWrite, last } = run.writeStats(flight);
    this.drawWrites(run, last.filter((write) => write.verdict === 'kept'), flight);
    ctx.fillStyle = colours.paper;
    ctx.strokeStyle = overwrote ? colours.bad : colours.soft;
    ctx.lineWidth = overwrote ? 3 : 1.5;
    ctx.beginPath();
    ctx.moveTo(x - w / 2, y - h / 2);
    ctx.lineTo(x + w / 2 - 16, y - h / 2);
    ctx.lineTo(x + w / 2, y - h / 2 + 16);
    ctx.lineTo(x + w / 2, y + h / 2);
    ctx.lineTo(x - w / 2, y + h / 2);
    ctx.closePath();
    ctx.fill();
    ctx.stroke();
    // Draw stale writes on top of the file.
    this.drawWrites(run, last.filter((write) => write.verdict !== 'kept'), flight);
    if (staleWrite && run.time - staleWrite.arrived < flight * 12) {
      // Show the message for longer than the write, so that it is not missed.
      const word = staleWrite.verdict === 'refused' ? `✕ token ${staleWrite.token} refused` : '! newer work overwritten';
      this.drawText(word, x, y - h / 2 - 18, 14, colours.bad, 'center', true);
    }
    const size = isSmall ? 11 : 13;
    this.drawText('the file', x, y - h / 2 + 26, size, colours.soft, 'center');
    this.drawText(`${kept} written`, x, y - h / 2 + 44, size, colours.ink, 'center');
    if (overwrote) this.drawText(`${overwrote} lost`, x, y - h / 2 + 62, size, colours.bad, 'center');
    if (refused) this.drawText(`${refused} refused`, x, y - h / 2 + 62, size, colours.bad, 'center');
    if (run.way === 'fence') {
      ctx.strokeStyle = colours.leads;
      ctx.lineWidth = 2;
      ctx.setLineDash([2, 5]);
      ctx.strokeRect(x - w / 2 - 10, y - h / 2 - 10, w + 20, h + 20);
      ctx.setLineDash([]);
      if (highest) this.drawText(`token ${highest}`, x, y + h / 2 + 26, size, colours.leads, 'center');
    }
  }

  /**
   * Draws the service that assigns sequence numbers to the nodes.
   * @param {Run} run
   */
  drawService(run) {
    const { ctx, colours } = this;
    const [x, y] = this.position(run.nodes, run.nodes);
    ctx.fillStyle = colours.wire;
    ctx.fillRect(x - 6, y - 6, 12, 12);
    this.drawText('the service', x, y + 20, 12, colours.ink, 'center');
  }

  /**
   * @param {Run} run
   * @param {number} node
   * @param {number | null} selected
   */
  drawNode(run, node, selected) {
    const { ctx, colours } = this;
    const { life, leads: believes, token } = run.states[node];
    const [x, y] = this.position(node, run.nodes);
    const size = this.radius(run.nodes);
    const leads = believes && life === 'runs';
    const isDown = life === 'down';
    ctx.beginPath();
    ctx.arc(x, y, leads && run.nodes > 40 ? size * 2.2 : size, 0, 7);
    ctx.fillStyle = { down: colours.paper, paused: colours.paused, runs: leads ? colours.leads : colours.node }[life];
    ctx.fill();
    ctx.lineWidth = 1.5;
    ctx.strokeStyle = isDown ? colours.soft : colours.wire;
    ctx.setLineDash(isDown ? [3, 3] : []);
    if (run.nodes <= 200 || leads) ctx.stroke();
    ctx.setLineDash([]);
    const left = Math.min(1, (run.leases[node] - run.time) / LEASE_US);
    if (left > 0) {
      // Draw the remaining lease as an arc. The others must wait for a dead leader's lease to expire.
      ctx.strokeStyle = leads ? colours.leads : colours.soft;
      ctx.lineWidth = run.nodes > 40 ? 2 : 5;
      ctx.beginPath();
      ctx.arc(x, y, size + 8, -Math.PI / 2, -Math.PI / 2 + 2 * Math.PI * left);
      ctx.stroke();
    }
    if (node === selected) {
      ctx.strokeStyle = colours.accent;
      ctx.lineWidth = 3;
      ctx.strokeRect(x - size - 14, y - size - 14, 2 * size + 28, 2 * size + 28);
    }
    if (run.nodes > 40) return;
    const ink = leads || life === 'paused' ? colours.paper : colours.ink;
    const mark = { down: '×', paused: 'Ⅱ', runs: String(node + 1) }[life];
    this.drawText(mark, x, y + (run.nodes > 12 ? 4 : 6), run.nodes > 12 ? 12 : 17, ink, 'center', leads);
    if (run.nodes > 12) return;
    const tokenSuffix = run.way === 'fence' && token != null ? ` with token ${token}` : '';
    const words = [...(leads ? [`★ leads${tokenSuffix}`] : []), ...run.faultLabels(node)].join(', ');
    const offsetY = y < this.height / 2 ? -size - 16 : size + 26;
    this.drawText(words, x, y + offsetY, 14, leads ? colours.leads : colours.soft, 'center', leads);
  }

  /**
   * Draws text, clamped to the canvas.
   * @param {string} text
   * @param {number} x
   * @param {number} y
   * @param {number} size
   * @param {string} colour
   * @param {CanvasTextAlign} align
   */
  drawText(text, x, y, size, colour, align = 'left', isBold = false) {
    const { ctx } = this;
    ctx.font = `${isBold ? '600 ' : ''}${size}px system-ui, sans-serif`;
    ctx.textAlign = align;
    ctx.fillStyle = colour;
    const { width } = ctx.measureText(text);
    const offsetX = align === 'center' ? width / 2 : 0;
    ctx.fillText(text, Math.max(offsetX, Math.min(x, this.width - width + offsetX)), y);
  }
}
