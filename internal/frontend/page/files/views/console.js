// The serial console and the screen of a VM.

import { consoleAddress } from '../api.js';
import { fill, h } from '../dom.js';
import { address, heading, problem } from '../parts.js';
import { Terminal, keyText } from '../terminal.js';
import { command } from '../text.js';

const pause = 2000; // ms until a lost connection is made again

function frame(main, name, flags, body, ...buttons) {
  const state = h('div', { role: 'status' });
  main.append(heading(name, buttons, h('a.button', { href: address('machines', name) }, 'Back to the VM')), state, body,
    h('div.command', h('span.muted', 'Equivalent command'), h('code', command('vm console', name, flags))));
  return state;
}

// keep calls connect, which returns when its connection has ended, again and again: a machine may move or restart.
async function keep(state, signal, connect) {
  while (!signal.aborted) {
    await connect().then(() => fill(state, h('p.muted', 'Connecting again…')), (error) => fill(state, problem(error)));
    await new Promise((resume) => setTimeout(resume, pause));
  }
}

export function serialConsole(main, name, signal) {
  let socket;
  const send = (text) => socket?.readyState === WebSocket.OPEN && socket.send(new TextEncoder().encode(text));
  const output = h('pre', { tabindex: 0, 'aria-label': 'Output of the console', onclick: () => getSelection().isCollapsed && input.focus() });
  const typed = (event) => {
    if (event.isComposing) return;
    send(input.value.replace(/\r?\n/g, '\r'));
    input.value = '';
  };
  const onkeydown = (event) => {
    if (!keyText(event) || event.isComposing) return;
    event.preventDefault();
    send(keyText(event));
  };
  const input = h('textarea', { rows: 1, 'aria-label': 'Keys for the console', placeholder: 'Keys go to the guest. Shift-Tab leaves.', autocapitalize: 'none', oninput: typed, onkeydown });
  input.addEventListener('compositionend', typed);
  const state = frame(main, name, {}, h('div.terminal', output, input));
  input.focus();
  keep(state, signal, async () => {
    const to = await consoleAddress(name, true);
    signal.throwIfAborted();
    const [terminal, decoder] = [new Terminal(), new TextDecoder()];
    let asked = false;
    const show = () => {
      const following = output.scrollTop + output.clientHeight >= output.scrollHeight - 20;
      const [before, cursor, after] = terminal.text();
      fill(output, before, h('mark', cursor), after);
      if (following) output.scrollTop = output.scrollHeight;
      asked = false;
    };
    socket = Object.assign(new WebSocket(to), { binaryType: 'arraybuffer', onopen: () => fill(state) });
    socket.onmessage = ({ data }) => {
      terminal.write(decoder.decode(data, { stream: true }));
      if (!asked) requestAnimationFrame(show);
      asked = true;
    };
    signal.onabort = () => socket.close();
    await new Promise((closed) => { socket.onclose = closed; });
  });
}

export function screen(main, name, signal) {
  let viewer;
  const place = h('div.screen');
  const state = frame(main, name, { graphical: true }, place, h('button', { type: 'button', onclick: () => viewer?.sendCtrlAltDel() }, 'Send Ctrl-Alt-Del'));
  if (document.body.dataset.screen !== 'true') {
    fill(state, problem({ message: 'This host has no viewer for screens.', hint: 'install the package novnc there, and load the page again' }));
    return;
  }
  keep(state, signal, async () => {
    const { default: RFB } = await import('../novnc/core/rfb.js');
    const to = await consoleAddress(name, false);
    signal.throwIfAborted();
    viewer = Object.assign(new RFB(place, to), { scaleViewport: true });
    viewer.addEventListener('connect', () => fill(state));
    signal.onabort = () => viewer.disconnect();
    await new Promise((ended) => viewer.addEventListener('disconnect', ended));
    signal.onabort = null;
  });
}
