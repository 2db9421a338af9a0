// Requests to the API of the host, and the login that they need.

const saved = 'scstore-login';

// login returns the token of the login with its user and id, or null. All tabs share it.
export const login = () => JSON.parse(localStorage.getItem(saved));

// path returns a path of the API, with its values escaped: path`vms/${name}/start`.
export const path = (parts, ...values) => String.raw(parts, ...values.map(encodeURIComponent));

// send returns the response to a request. Errors have the code and the hint of the API.
async function send(method, to, body, signal) {
  const token = login()?.token;
  let response;
  try {
    response = await fetch('/v1/' + to, {
      method, signal, cache: 'no-store', body: body && JSON.stringify(body), headers: token ? { Authorization: 'Bearer ' + token } : {},
    });
  } catch {
    throw Object.assign(new Error('the host does not answer'), { code: 'unreachable', hint: 'the other hosts of the cluster have this page, too' });
  }
  if (response.status === 401 && token) forget();
  if (!response.ok) throw failure(await response.json().catch(() => ({ message: `the host answers with status ${response.status}` })));
  return response;
}

const failure = (e) => Object.assign(new Error(e.message), { code: e.code, hint: e.hint });

export const call = async (method, to, body, signal) => (await send(method, to, body, signal)).json();

export async function logIn(user, password) {
  localStorage.setItem(saved, JSON.stringify(await call('POST', 'login', { user, password })));
}

export async function logOut() {
  await call('DELETE', path`user-tokens/${login().id}`).catch(() => {}); // then it expires
  forget();
}

// forget ends the login here. The reload leaves nothing on the screen.
function forget() {
  localStorage.removeItem(saved);
  location.reload();
}

async function* lines(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  try {
    for (let rest = '', piece; !(piece = await reader.read()).done;) {
      const whole = (rest + piece.value).split('\n');
      rest = whole.pop();
      yield* whole;
    }
  } finally {
    reader.cancel().catch(() => {}); // it has failed already
  }
}

// events yields events until the connection ends.
export async function* events(query, signal) {
  for await (const line of lines(await send('GET', 'events?' + new URLSearchParams(query), undefined, signal))) {
    const e = line.startsWith('data: ') && JSON.parse(line.slice(6));
    if (e.kind) yield e;
  }
}

// beginJob returns the id of a new job. It does not hold the connection: a browser has only six to a host.
export async function beginJob(to, body) {
  for await (const text of lines(await send('POST', to, body))) {
    const line = JSON.parse(text);
    if (line.error) throw failure(line.error);
    if (line.job) return line.job;
  }
  throw new Error('the host has ended the connection');
}

// jobResult waits for the end of a job.
export async function jobResult(id) {
  for (;;) {
    const job = await call('GET', path`jobs/${id}`);
    if (job.state === 'done') return job.result;
    if (job.state !== 'running') throw failure(job.error ?? { message: `job ${id} is ${job.state}` });
    await new Promise((resume) => setTimeout(resume, 500));
  }
}

// consoleAddress returns the address of a WebSocket with the serial console or the screen of a VM.
export async function consoleAddress(name, serial) {
  const ticket = await call('POST', path`vms/${name}/ticket` + (serial ? '?serial=1' : ''));
  return location.origin.replace('http', 'ws') + ticket.path;
}
