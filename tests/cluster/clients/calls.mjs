// Three calls of the official JavaScript client against the pod `web`. Prints a line for each.
import { CoreV1Api, Exec, KubeConfig } from '@kubernetes/client-node';
import { createHash, randomBytes } from 'node:crypto';
import { PassThrough } from 'node:stream';

setTimeout(() => process.exit(1), 120_000);
const config = new KubeConfig();
config.loadFromDefault();
const api = config.makeApiClient(CoreV1Api);
const page = await api.connectGetNamespacedPodProxyWithPath({ name: 'web:8080', namespace: 'default', path: 'a/b.txt' });
console.log(page.trim());

async function run(script, terminal, data) {
  const input = new PassThrough();
  const output = Object.assign(new PassThrough(), terminal);
  const socket = await new Exec(config).exec('default', 'web', 'web', ['sh', '-c', script], output, null, input, !!terminal);
  input.write(data);
  await new Promise((resolve) => socket.on('close', resolve));
  return String(output.read()).trim();
}

const data = randomBytes(20_000_000);
const digest = await run('head -c 20000000 | md5sum', null, data);
console.log(digest.startsWith(createHash('md5').update(data).digest('hex')) ? 'intact' : digest);
console.log(await run('until stty size 2>&1 | grep 33; do sleep 0.1; done', { rows: 33, columns: 111 }, ''));
process.exit(0);
