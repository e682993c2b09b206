// SPDX-License-Identifier: Apache-2.0
// Starts a cluster of real processes and a real browser for the tests of the web console.
import { spawn, spawnSync } from 'node:child_process'
import { existsSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { delimiter, dirname, join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { chromium } from 'playwright-core'

const root = resolve(dirname(fileURLToPath(import.meta.url)), '../..')
const binary = process.env.QUORATE_BINARY ?? join(root, 'build/release/quorate')
// A directory, such as dist, that the nodes serve instead of their built-in console.
const builtPage = process.env.QUORATE_PAGE
// The browser's CPU is throttled by this factor, to expose tests that depend on timing.
const slowness = Number(process.env.QUORATE_SLOWNESS ?? 1)
// Only the soak checks time limits and uses a large cluster (npm run soak).
export const isSoak = process.env.SOAK === '1'
// These timeouts (in milliseconds) are generous, because the machine may be busy.
const healthyWithin = 60_000
const patience = 45_000

// These ports are below the kernel's ephemeral range, so that no outgoing connection takes a node's
// port before the node starts or restarts.
const firstPort = 31_000
const portCount = 1_700
let nextPort = Math.floor(Math.random() * portCount)

const isFree = (port) =>
  new Promise((done) => {
    const probe = createServer().on('error', () => done(false))
    probe.listen(port, '127.0.0.1', () => probe.close(() => done(true)))
  })

async function freePort() {
  for (let tried = 0; tried < portCount; tried++) {
    const port = firstPort + (nextPort++ % portCount)
    if (await isFree(port)) return port
  }
  throw new Error('no port is free')
}

export const pause = (millis) => new Promise((done) => setTimeout(done, millis))

/** Polls `look` until it returns a truthy value. Throws after `within` milliseconds. */
export async function eventually(look, within = patience) {
  const end = Date.now() + within
  for (;;) {
    try {
      const value = await look()
      if (value) return value
      if (Date.now() > end) throw new Error(`not within ${within} ms: ${look}`)
    } catch (error) {
      if (Date.now() > end) throw error
    }
    await pause(50)
  }
}

class Node {
  constructor(number, directory, ports) {
    Object.assign(this, { number, directory, ...ports })
    this.url = `http://127.0.0.1:${this.http}`
    this.headers = {}
  }

  start(nodes, settings) {
    const list = nodes.map((node) => `${node.number}=127.0.0.1:${node.raft},http=127.0.0.1:${node.http}`)
    const config = join(this.directory, `${this.number}.conf`)
    writeFileSync(config, [
      `node = ${this.number}`, `data = "${join(this.directory, String(this.number))}"`,
      '[http]', `listen = "127.0.0.1:${this.http}"`, ...(builtPage ? [`page = "${resolve(builtPage)}"`] : []), '[resp]', `listen = "127.0.0.1:${this.resp}"`,
      // By default, each new node fills two log segments of 64 MiB with zeros.
      ...(isSoak ? [] : ['[storage]', 'segment_bytes = "1MiB"']),
      '[raft]', `listen = "127.0.0.1:${this.raft}"`, '[cluster]', `nodes = ${JSON.stringify(list)}`,
      ...settings,
      // The tests do not retry, so the browser's CPU load must not cause an election.
      ...(isSoak ? [] : ['[consensus]', 'election_timeout_min = "1500ms"', 'election_timeout_max = "2s"']), '',
    ].join('\n'))
    const log = openSync(join(this.directory, `${this.number}.log`), 'a')
    this.process = spawn(binary, ['server', '--config', config], { stdio: ['ignore', log, log] })
  }

  kill() {
    return new Promise((done) => {
      if (this.process.exitCode !== null || this.process.signalCode !== null) return done()
      this.process.once('exit', done)
      this.process.kill('SIGKILL')
    })
  }

  /** Sends an API request and returns the parsed response. Throws on an error status. */
  async ask(path, options = {}) {
    const { json, headers, ...rest } = options
    const response = await fetch(this.url + path, {
      ...rest,
      headers: { Accept: 'application/json', ...this.headers, ...headers },
      ...(json !== undefined && { method: rest.method ?? 'POST', body: JSON.stringify(json) }),
    })
    const text = await response.text()
    if (!response.ok) throw new Error(`${path}: ${response.status} ${text}`)
    return text ? JSON.parse(text) : null
  }
}

export async function startCluster({ count = 3, groups = 4, token = '' } = {}) {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-console-'))
  const nodes = []
  for (let number = 1; number <= count; number++) {
    nodes.push(new Node(number, directory, { http: await freePort(), raft: await freePort(), resp: await freePort() }))
  }
  const extra = [`groups = ${groups}`]
  if (token) {
    const file = join(directory, 'root.token')
    writeFileSync(file, token + '\n', { mode: 0o600 })
    extra.push('[access]', 'control = true', `root_token_file = "${file}"`)
  }
  for (const node of nodes) {
    if (token) node.headers = { Authorization: `Bearer ${token}` }
    node.start(nodes, extra)
  }
  const ready = async (node) => (await fetch(`${node.url}/readyz`)).ok
  try {
    await eventually(async () => (await Promise.all(nodes.map(ready))).every(Boolean), healthyWithin)
  } catch (error) {
    for (const node of nodes) console.error(readFileSync(join(directory, `${node.number}.log`), 'utf8').slice(-2000))
    await Promise.all(nodes.map((node) => node.kill()))
    throw error
  }
  const others = []
  return {
    nodes,
    /** Runs a quorate subcommand in the background until the cluster stops. */
    run(...args) {
      const log = openSync(join(directory, `${args[0]}.log`), 'a')
      const env = { ...process.env, HOME: directory, QUORATE_NODES: new URL(nodes[0].url).host }
      others.push(spawn(binary, args, { stdio: ['ignore', log, log], env }))
    },
    /** Runs a shell command against the cluster and returns its output. Throws if it fails. */
    shell(line, input = '') {
      const env = { ...process.env, HOME: directory, PATH: `${dirname(binary)}:${process.env.PATH}`, QUORATE_NODES: new URL(nodes[0].url).host, ...(token && { QUORATE_TOKEN: token, REDISCLI_AUTH: token }) }
      const { status, stdout, stderr } = spawnSync('timeout', ['60', 'sh', '-c', line], { env, input, encoding: 'utf8' })
      if (status) throw new Error(`${line}: ${status} ${stderr}`)
      return stdout
    },
    restart: (node) => node.start(nodes, extra),
    async stop() {
      for (const other of others) other.kill('SIGKILL')
      await Promise.all(nodes.map((node) => node.kill()))
      rmSync(directory, { recursive: true, force: true })
    },
  }
}

function findBrowser() {
  const names = ['chromium', 'chromium-browser', 'google-chrome']
  for (const folder of process.env.PATH.split(delimiter)) {
    for (const name of names) if (existsSync(join(folder, name))) return join(folder, name)
  }
  throw new Error(`none of ${names.join(', ')} is in PATH`)
}

export const startBrowser = () =>
  chromium.launch({
    executablePath: findBrowser(),
    args: [
      '--disable-background-networking', '--disable-component-update', '--disable-sync', '--disable-gpu', '--no-first-run',
      '--disable-gpu-watchdog', // on a busy machine, the watchdog would kill the GPU process
      ...(process.getuid() === 0 ? ['--no-sandbox'] : []),
    ],
  })

/** Opens a page. `page.problems` collects its exceptions and Content Security Policy violations. */
export async function openPage(browser, url, options = {}) {
  const context = await browser.newContext({ viewport: { width: 1440, height: 900 }, ...options })
  const page = await context.newPage()
  page.setDefaultTimeout(patience * slowness)
  if (slowness > 1) await (await context.newCDPSession(page)).send('Emulation.setCPUThrottlingRate', { rate: slowness })
  page.problems = []
  page.on('pageerror', (error) => page.problems.push(String(error)))
  page.on('console', (message) => {
    if (/Content Security Policy/i.test(message.text())) page.problems.push(message.text())
  })
  await page.goto(url)
  await page.bringToFront() // the browser does not render a hidden page
  return page
}
