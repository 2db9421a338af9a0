// Requests to the API of the host, and the login that they need.

// All addresses are relative to the page, which a reverse proxy may serve below any path.
const base = new URL('.', location.href);
const saved = 'scstore-login' + base.pathname.slice(0, -1); // one origin may serve several clusters

// login returns the token of the login with its user and id, or null. All tabs share it.
export const login = () => JSON.parse(localStorage.getItem(saved));

// path returns a path of the API, with its values escaped: path`vms/${name}/start`.
export const path = (parts, ...values) => String.raw(parts, ...values.map(encodeURIComponent));

// query returns the parameters that have a value, with a question mark before them.
export const query = (values) => `?${new URLSearchParams(Object.entries(values).filter(([, value]) => value))}`.replace(/^\?$/, '');

const unreachable = (method) => failure(method === 'GET'
  ? { message: 'the host does not answer', code: 'unreachable', hint: 'every other host of the cluster serves this page too' }
  : { message: 'the host did not answer, so the outcome is unknown', code: 'indeterminate', hint: 'check the result before you try again' });

// refusal returns the error of a response. One without the JSON of the API comes from a proxy.
function refusal(method, status, body) {
  if (status === 401 && login()) forget();
  if (body?.message) return failure(body);
  return status >= 502 ? unreachable(method) : failure({ message: `the request was refused with status ${status}`, hint: status === 413 ? 'raise the size limit of the reverse proxy' : undefined });
}

const authorization = () => (login() ? { Authorization: 'Bearer ' + login().token } : {});

// send returns the response to a request. Errors have the code and the hint of the API.
async function send(method, to, body, signal, accept = '*/*') {
  const response = await fetch(`${base}v1/${to}`, { method, signal, cache: 'no-store', body: body && JSON.stringify(body), headers: { ...authorization(), Accept: accept } })
    .catch(() => Promise.reject(unreachable(method)));
  if (!response.ok) throw refusal(method, response.status, await response.json().catch(() => null));
  return response;
}

const failure = (e) => Object.assign(new Error(e.message), { code: e.code, hint: e.hint });

// call returns the result of a request. If that begins a job, it waits for its end.
export const call = async (method, to, body, signal) => (await send(method, to, body, signal, 'application/json')).json();

const newJobID = () => Array.from(crypto.getRandomValues(new Uint8Array(10)), (byte) => 'abcdefghijklmnopqrstuvwxyz234567'[byte % 32]).join('');

// upload sends a file, and reports the bytes that were sent, which fetch cannot do. A browser reads no response before it
// has sent everything, so an early refusal is learned from the job of the upload.
export const upload = (to, file, progress, signal) => new Promise((resolve, reject) => {
  const [request, id] = [Object.assign(new XMLHttpRequest(), { responseType: 'json' }), newJobID()];
  const checkJob = () => call('GET', path`jobs/${id}`).then(({ error }) => {
    if (!error) return;
    reject(failure(error));
    request.abort();
  }, () => {}); // a proxy may not have passed the upload on yet
  const checking = setInterval(checkJob, 2000);
  request.open('PUT', `${base}v1/${to}`);
  for (const [name, value] of Object.entries({ ...authorization(), 'Scstore-Job': id })) request.setRequestHeader(name, value);
  request.upload.onprogress = ({ loaded }) => loaded && progress(loaded);
  request.onload = () => (request.status === 201 ? resolve(request.response) : reject(refusal('PUT', request.status, request.response)));
  request.onerror = () => checkJob().then(() => reject(failure({ message: `the connection broke during the upload of ${file.name}`, hint: 'check under Images whether it has arrived' })));
  request.onabort = () => reject(new Error(`the upload of ${file.name} was cancelled`));
  request.onloadend = () => clearInterval(checking);
  signal.onabort = () => request.abort();
  request.send(file);
});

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

// jobResult waits for the end of a job. With evenIfFailed, it also returns the result of a job that has done only a part of its work.
export async function jobResult(id, evenIfFailed) {
  for (;;) {
    const job = await call('GET', path`jobs/${id}`);
    if (job.state === 'done' || (evenIfFailed && job.result)) return job.result;
    if (job.state !== 'running') throw failure(job.error ?? { message: `job ${id} is ${job.state}` });
    await new Promise((resume) => setTimeout(resume, 500));
  }
}

// consoleAddress returns the address of a WebSocket with the serial console or the screen of a VM.
export async function consoleAddress(name, serial) {
  const ticket = await call('POST', path`vms/${name}/ticket` + (serial ? '?serial=1' : ''));
  return base.href.replace('http', 'ws') + ticket.path.slice(1);
}
