// SPDX-License-Identifier: Apache-2.0
// Tests the console as a whole: its size, its speed, its accessibility (light, dark and on a
// phone), and that it cannot bypass access control.
import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { after, before, test } from 'node:test'
import { gzipSync } from 'node:zlib'
import { eventually, isSoak, openPage, startBrowser, startCluster } from './cluster.js'

const axe = createRequire(import.meta.url).resolve('axe-core/axe.min.js')
const dist = new URL('../dist/', import.meta.url)
const root = 'a-root-token-of-more-than-32-characters'

let cluster
let browser
before(async () => {
  cluster = await startCluster({ count: 1, token: root })
  browser = await startBrowser()
})
after(async () => {
  await browser?.close()
  await cluster?.stop()
})

// Maps the path of each view to a selector that matches once its data has loaded.
const views = {
  '/': '.nodes tbody tr',
  '/ui/redis': '.prompt',
  '/ui/keys': 'tbody tr',
  '/ui/keys?key=a': '.key .value',
  '/ui/locks': '.graph .box',
  '/ui/locks/deploy': 'tbody tr',
  '/ui/queues': 'tbody tr',
  '/ui/queues/jobs': 'tbody tr',
  '/ui/cache': '.empty',
  '/ui/cache/default': 'tbody tr',
  '/ui/runs': 'tbody tr',
  '/ui/runs/nightly': '.card .empty',
  '/ui/streams': 'tbody tr',
  '/ui/streams/clicks': '.flow .bars',
  '/ui/nodes': 'tbody tr',
  '/ui/nodes/1': '.cells',
  '/ui/groups': 'tbody tr',
  '/ui/events': 'tbody tr',
  '/ui/access': '.card',
}

async function submitToken(page, token) {
  await page.getByLabel('Token').last().fill(token)
  await page.getByRole('button', { name: 'Log in' }).click()
}

async function logIn(page, token) {
  await submitToken(page, token)
  // The page stores the token once the node has accepted it. An earlier navigation would lose it.
  await page.locator('main.login').waitFor({ state: 'detached' })
}

test('all files together have at most 250 KB, compressed', (context) => {
  const sizes = readdirSync(dist)
    .filter((name) => /\.(js|css|woff2|html)$/.test(name))
    .map((name) => gzipSync(readFileSync(new URL(name, dist))).length)
  const total = sizes.reduce((a, b) => a + b, 0)
  context.diagnostic(`${Math.round(total / 1024)} KB`)
  assert.ok(total <= 250 * 1024, `${total} bytes`)
})

const firstPaint = (page) =>
  eventually(() => page.evaluate(() => performance.getEntriesByName('first-contentful-paint')[0]?.startTime))

// On a slow or busy machine, the limit is four times the paint time of /healthz instead.
test(isSoak ? 'the first paint comes within 300 ms' : 'the page paints', async (context) => {
  if (!isSoak) {
    const page = await openPage(browser, cluster.nodes[0].url)
    await firstPaint(page)
    return page.context().close()
  }
  const times = { console: [], text: [] }
  const isQuick = () => {
    const [best, text] = [Math.min(...times.console), Math.min(...times.text)]
    return best < 300 || best < 4 * text
  }
  for (let round = 0; round < 20 && (round < 2 || !isQuick()); round++) {
    const page = await openPage(browser, cluster.nodes[0].url)
    times.console.push(await firstPaint(page))
    await page.goto(`${cluster.nodes[0].url}/healthz`)
    times.text.push(await firstPaint(page))
    await page.context().close()
  }
  context.diagnostic(`${Math.min(...times.console)} ms`)
  assert.ok(isQuick(), JSON.stringify(times))
})

test('every view is accessible, in light, in dark and on a phone', async () => {
  const node = cluster.nodes[0]
  await node.ask('/v1/kv/a', { method: 'PUT', body: '{"b":1}' })
  await node.ask('/v1/locks/deploy/acquire', { json: { owner: 'ci', lease: '10m' } })
  await node.ask('/v1/locks/deploy/acquire', { json: { owner: 'me', lease: '10m', wait: '10m', background: true } })
  await node.ask('/v1/queues/jobs/produce', { json: { messages: [{ body: 'one' }] } })
  await node.ask('/v1/runs/nightly/tasks', { json: { last: true, tasks: [{ name: 'parser', payload: '{"command":"true"}' }] } })
  await node.ask('/v1/jobs/clicks/submit', { json: { script: 'CREATE TABLE a (b INT);\nINSERT INTO c SELECT b FROM a WHERE b > 1;' } })
  const { jobs } = await node.ask('/v1/stream-workers/host-1/take', { json: { lease: '1h' } })
  const steps = [
    { name: 'a', rows_per_second: 9, busy: [10, 95] },
    { name: 'where (b > 1)', rows_per_second: 9, busy: [3, 4], inputs: [0] },
    { name: 'c', rows_per_second: 2, busy: [0, 1], inputs: [1] },
  ]
  await node.ask('/v1/stream-workers/host-1/complete', { json: { job: 'clicks', token: jobs[0].token, number: 1, state: 'x', steps, partitions: [{ name: 'a/1', lag: 5 }, { name: 'a/2', event_time: 1766431906000000 }] } })
  const found = []
  // Outside of the soak, each view is checked in only one of the three modes, round-robin.
  const ways = [{ colorScheme: 'light' }, { colorScheme: 'dark' }, { viewport: { width: 390, height: 844 } }]
  for (const [way, options] of ways.entries()) {
    const page = await openPage(browser, node.url, options)
    await logIn(page, root)
    for (const [view, content] of Object.entries(views).filter((_, at) => isSoak || at % ways.length === way)) {
      await page.goto(node.url + view)
      await page.locator('.sentence').waitFor()
      await page.locator(`main ${content}`).first().waitFor()
      await page.evaluate(readFileSync(axe, 'utf8'))
      const { violations } = await page.evaluate(() => globalThis.axe.run())
      const serious = violations.filter(({ impact }) => impact === 'serious' || impact === 'critical')
      const where = `${view} ${JSON.stringify(options)}`
      for (const { id, nodes } of serious) found.push(`${where}: ${id}: ${nodes.map((each) => each.target).join(', ')}`)
      if (await page.evaluate(() => document.documentElement.scrollWidth > innerWidth)) found.push(`${where}: wider than the screen`)
    }
    found.push(...page.problems)
    await page.context().close()
  }
  assert.deepEqual(found, [])
})

test('the console shows nothing without a token, and only permitted data with one', async () => {
  const node = cluster.nodes[0]
  await node.ask('/v1/kv/a', { method: 'PUT', body: '{"b":1}' })
  const { token } = await node.ask('/access/tokens', { json: { name: 'reader', grants: [{ service: 'kv', prefix: 'a', rights: ['read'] }] } })
  const page = await openPage(browser, `${node.url}/ui/keys?key=a`)
  await submitToken(page, 'qt_wrong_token')
  await page.getByRole('alert').waitFor()
  await logIn(page, token)
  const panel = page.getByRole('region', { name: 'a' })
  await panel.locator('.value').waitFor()
  await panel.getByRole('button', { name: 'Delete…' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Delete the key' }).click()
  const refusal = await page.getByRole('dialog').getByRole('alert').innerText()
  const answer = await fetch(`${node.url}/v1/kv/a`, { method: 'DELETE', headers: { Authorization: `Bearer ${token}` } })
  assert.equal(refusal, (await answer.json()).error.message, 'the server’s message, unchanged')
  await page.keyboard.press('Escape')
  await page.locator('nav a', { hasText: 'Nodes' }).first().click()
  await page.getByText('Needs the right to administer the cluster.').waitFor()
  assert.ok(await page.getByRole('button', { name: 'Rebalance…' }).isDisabled())
  await node.ask('/access/tokens/reader', { method: 'DELETE' })
  await page.getByRole('button', { name: 'Log in' }).waitFor()
  assert.deepEqual(page.problems, [])
})

test('a token for a prefix gets a hint about the prefix, and only permitted actions', async () => {
  const node = cluster.nodes[0]
  await node.ask('/v1/kv/app/one', { method: 'PUT', body: '1' })
  await node.ask('/v1/queues/app/jobs/produce', { json: { messages: [{ body: 'one' }] } })
  const grants = [{ prefix: 'app/', rights: ['read', 'write'] }, { prefix: 'logs/', rights: ['read'] }]
  const { token } = await node.ask('/access/tokens', { json: { name: 'app', grants } })
  const page = await openPage(browser, `${node.url}/ui/locks`)
  await logIn(page, token)
  for (const view of ['locks', 'runs', 'streams', 'queues']) {
    await page.goto(`${node.url}/ui/${view}`)
    await page.getByText(/Type how the names of the \w+ begin that you may read\.$/).waitFor()
  }
  await page.getByLabel('Filter by prefix').fill('app/')
  await page.locator('main tr', { hasText: 'app/jobs' }).waitFor()
  await page.goto(`${node.url}/ui/keys`)
  const put = page.getByRole('button', { name: 'Put a key…' })
  await page.getByText('Type a prefix that you may write.').waitFor()
  assert.ok(await put.isDisabled())
  await page.getByLabel('Type a prefix').fill('app/')
  await page.locator('main tr', { hasText: 'app/one' }).waitFor()
  await eventually(() => put.isEnabled())
  await page.getByLabel('Type a prefix').fill('logs/')
  await page.getByText('Needs the right to write logs/').waitFor()
  assert.ok(await put.isDisabled())
  await page.context().close()
  assert.deepEqual(page.problems, [])
})

// A browser allows six connections to one server, in all of its tabs together.
test('hidden tabs hold no connections, and show their data once somebody sees them', async () => {
  const node = cluster.nodes[0]
  const context = await browser.newContext()
  await context.addInitScript((value) => {
    sessionStorage.setItem('quorate.authorization', value)
    Object.defineProperty(document, 'hidden', { get: () => !globalThis.isSeen })
  }, node.headers.Authorization)
  let tab
  for (const view of [...Array(7).fill('/ui/keys?key=a'), '/ui/access']) {
    tab = await context.newPage()
    await tab.goto(node.url + view)
  }
  await tab.evaluate(() => {
    globalThis.isSeen = true
    document.dispatchEvent(new Event('visibilitychange'))
  })
  await tab.getByText('Live from node 1').waitFor()
  await tab.getByText('There are no users.').waitFor()
  await context.close()
})

test('users and tokens are made and removed', async () => {
  const page = await openPage(browser, `${cluster.nodes[0].url}/ui/access`)
  await logIn(page, root)
  const dialog = page.getByRole('dialog')
  const row = (name) => page.locator('main tr', { hasText: name })
  const remove = async (name, command, verb) => {
    await row(name).getByRole('button').click()
    await dialog.locator('input').fill(name)
    assert.equal(await dialog.locator('.command').innerText(), command)
    await dialog.getByRole('button', { name: verb }).click()
    await row(name).waitFor({ state: 'detached' })
  }
  await page.getByRole('button', { name: 'Add a user…' }).click()
  await dialog.getByLabel('Name', { exact: true }).fill('ada')
  await dialog.getByLabel(/^Password/).fill('a long password')
  await dialog.getByLabel('Role').selectOption('reader')
  assert.equal(await dialog.locator('.command').innerText(), 'quorate user add ada --password-stdin --grant reader')
  await dialog.getByRole('button', { name: 'Add the user' }).click()
  await row('ada').getByText('reader of everything').waitFor()
  const hers = await openPage(browser, cluster.nodes[0].url)
  await hers.getByRole('button', { name: 'User and password' }).click()
  await hers.getByLabel('User', { exact: true }).fill('ada')
  await hers.getByLabel('Password', { exact: true }).fill('a long password')
  await hers.getByRole('button', { name: 'Log in' }).click()
  await hers.locator('.who', { hasText: 'ada' }).getByRole('button', { name: 'Log out' }).click()
  await hers.getByLabel('Token').last().waitFor()
  await hers.context().close()
  await remove('ada', 'quorate user delete ada', 'Remove the user')

  await page.getByRole('button', { name: 'Create a token…' }).click()
  await dialog.getByLabel('Name', { exact: true }).fill('ci')
  await dialog.getByLabel('Expires after').fill('1d')
  await dialog.getByLabel('Service').selectOption('stream')
  await dialog.getByRole('button', { name: 'Create the token' }).click()
  const token = await dialog.locator('.command', { hasText: 'qt_' }).innerText()
  assert.equal((await fetch(`${cluster.nodes[0].url}/access/self`, { headers: { Authorization: `Bearer ${token}` } })).status, 200)
  await dialog.getByRole('button', { name: 'Close' }).click()
  await remove('ci', 'quorate token delete ci', 'Revoke the token')
  await page.context().close()
  assert.deepEqual(page.problems, [])
})

test('the page may talk to its own server only, and runs no inline script', async () => {
  const response = await fetch(cluster.nodes[0].url)
  const policy = response.headers.get('Content-Security-Policy')
  assert.match(policy, /default-src 'none'/)
  assert.match(policy, /connect-src 'self'/)
  assert.doesNotMatch(policy, /unsafe/)
  assert.doesNotMatch(await response.text(), /style=|<style|<script>/)
  const again = await fetch(cluster.nodes[0].url, { headers: { 'If-None-Match': response.headers.get('ETag') } })
  assert.equal(again.status, 304)
})
