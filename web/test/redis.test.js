// SPDX-License-Identifier: Apache-2.0
// The console's views of Redis: metrics, the command prompt, streams, and the filter of keys.
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { after, before, test } from 'node:test'
import { eventually, openPage, startBrowser, startCluster } from './cluster.js'

let cluster
let browser
let node
let page

before(async () => {
  cluster = await startCluster()
  browser = await startBrowser()
  node = cluster.nodes[0]
  page = await openPage(browser, node.url)
})
after(async () => {
  await browser?.close()
  await cluster?.stop()
  assert.deepEqual(page.problems, [])
})

const open = (path) => page.goto(node.url + path)
// The commands go to another node than the one that serves the page.
const redis = (...lines) => execFileSync('redis-cli', ['-p', cluster.nodes[2].resp], { input: lines.join('\n'), encoding: 'utf8' })
const fact = (title) => page.locator('.facts div', { hasText: title }).locator('dd')
const shows = (locator, text) => eventually(async () => (await locator.innerText()).replace(/\s+/g, ' ').trim() === text)
const listed = (...keys) => eventually(async () => String(await page.locator('main [data-row] td:first-child').allInnerTexts()) === String(keys))

test('the hit rate and the clients of all nodes are shown', async () => {
  redis('SET there 1', 'GET there', 'GET there', 'GET there', 'GET absent')
  const waiter = spawn('redis-cli', ['-p', cluster.nodes[1].resp, 'BLPOP', 'nothing', '0'])
  try {
    await open('/ui/redis')
    await shows(fact('Hit rate'), '75.0 %')
    await shows(fact('Connected clients'), '1')
    await shows(fact('Blocked clients'), '1')
    const clients = page.getByRole('table', { name: 'Clients' }).locator('tbody tr')
    await clients.filter({ hasText: 'BLPOP' }).getByText('blocked').waitFor()
    assert.equal(await clients.count(), 1, 'the connection of the page is left out')
  } finally {
    waiter.kill()
  }
  await shows(fact('Blocked clients'), '0')
})

test('an evicted key counts once, although three replicas evict it', async () => {
  await node.ask('/v1/keyspaces', { json: { name: 'small', keys_max: 10 } })
  redis('KV.USE small', 'CONFIG SET maxmemory-policy allkeys-lru', ...Array.from({ length: 30 }, (_, i) => `SET k${i} v`))
  await open('/')
  // The leader evicts shortly after the writes.
  await eventually(async () => {
    const { keys } = await node.ask('/v1/keyspaces/small')
    return keys <= 10 && (await fact('Evicted keys').innerText()) === String(30 - keys)
  })
})

test('the prompt prints replies as redis-cli does, and remembers its commands', async () => {
  await open('/ui/redis')
  const input = page.getByLabel('Redis command')
  const run = async (command, expected) => {
    const earlier = await page.locator('.reply').count()
    await input.fill(command)
    await input.press('Enter')
    await eventually(async () => (await page.locator('.reply').nth(earlier).textContent()) !== '…')
    await page.getByRole('button', { name: 'Run' }).waitFor()
    assert.equal(await page.locator('.reply').last().textContent(), expected)
  }
  await run('RPUSH items "a b" "\\xff\\r\\n" <i>é</i>', '(integer) 3')
  await run('LRANGE items 0 -1', '1) "a b"\n2) "\\xff\\r\\n"\n3) "<i>é</i>"')
  await run('EVAL "return {1, {false, {}}}" 0', '1) (integer) 1\n2) 1) (nil)\n   2) (empty array)')
  await run('GET items', '(error) WRONGTYPE Operation against a key holding the wrong kind of value')
  await run('SUBSCRIBE news', '(error) SUBSCRIBE needs a lasting connection; use a Redis client')
  await page.getByLabel('Keyspace').selectOption('db3')
  await run('SET place three', 'OK')
  assert.equal(redis('GET place', 'SELECT 3', 'GET place'), '\nOK\nthree\n')
  await input.press('ArrowUp')
  await input.press('ArrowUp')
  assert.equal(await input.inputValue(), 'SUBSCRIBE news')
})

test('a page of another site cannot run a command, although access control is off', async () => {
  const site = createServer((_, response) => response.setHeader('Content-Type', 'text/html').end('<body>')).listen(0, '127.0.0.1')
  await once(site, 'listening')
  for (const host of ['127.0.0.1', 'localhost']) {
    const foreign = await openPage(browser, `http://${host}:${site.address().port}`)
    // The request is sent, but Cross-Origin-Resource-Policy makes the browser reject the response.
    await foreign.evaluate((url) => fetch(url, { method: 'POST', mode: 'no-cors', body: 'SET forged 1' }).then(() => {}, () => {}), `${node.url}/v1/redis`)
    const submitted = foreign.waitForResponse('**/v1/redis')
    await foreign.evaluate((url) => {
      document.body.innerHTML = `<form method=post enctype=text/plain action="${url}"><input name="SET forged " value=1></form>`
      document.forms[0].submit()
    }, `${node.url}/v1/redis`)
    assert.equal((await submitted).status(), 403)
    await foreign.context().close()
  }
  site.close()
  assert.equal(redis('EXISTS forged'), '0\n')
})

test('a Redis stream shows its consumer groups with pending entries and lag', async () => {
  redis(...[1, 2, 3, 4, 5].map((n) => `XADD orders 1700000000000-${n} n ${n}`), 'XGROUP CREATE orders billing 0', 'XREADGROUP GROUP billing ada COUNT 2 STREAMS orders >')
  await open('/ui/streams')
  await page.getByRole('table', { name: 'Redis streams' }).getByRole('link', { name: 'orders' }).click()
  await shows(page.getByRole('table', { name: 'Consumer groups' }).locator('tbody'), 'billing 1 2 3 1700000000000-2')
})

test('the queues view leads to a Redis list, whose JSON is indented without rounding', async () => {
  redis(`RPUSH celery '{"id":9007199254740993,"args":[],"note":"a, {b}"}' plain`)
  await open('/ui/queues')
  await page.getByRole('table', { name: 'Redis lists' }).getByRole('link', { name: 'celery' }).click()
  const first = page.getByRole('table', { name: 'Elements' }).locator('td').nth(1)
  assert.equal(await first.textContent(), '{\n  "id": 9007199254740993,\n  "args": [],\n  "note": "a, {b}"\n}')
})

test('keys are filtered by the patterns of Redis and by type, also beyond the first page', async () => {
  const filler = Array.from({ length: 2500 }, (_, i) => `a${i} x`).join(' ')
  redis('SELECT 5', `MSET ${filler} user:1:name x user:2:name x user:[3] x`, 'HSET user:1:cart tea 1', 'SADD user:22:cart tea')
  await open('/ui/keys/db5')
  for (const pattern of ['*:cart', 'user:?:*', '*[^1]:[c-n]a*', '*\\[3\\]', 'a249?']) {
    await page.getByLabel('Pattern').fill(pattern)
    await listed(...execFileSync('redis-cli', ['-p', node.resp, '-n', 5, 'KEYS', pattern], { encoding: 'utf8' }).trim().split('\n').sort())
  }
  await page.getByLabel('Pattern').fill('')
  await page.getByLabel('Type of the keys').selectOption('hash')
  await listed('user:1:cart')
  await open('/ui/keys/db5?prefix=user:&type=set')
  await listed('user:22:cart')
  assert.equal(await page.getByRole('button', { name: 'Delete all…' }).count(), 0, 'it would also delete the keys that the filter hides')
})

test('the view of keys says that a keyspace is volatile', async () => {
  await node.ask('/v1/keyspaces', { json: { name: 'pages', volatile: true } })
  redis('KV.USE pages', 'SET home html')
  await page.goto(`${node.url}/ui/keys`)
  await page.getByLabel('Keyspace').selectOption({ label: 'pages (volatile)' })
  await page.getByText('It is volatile: a failover or a restart deletes its keys.').waitFor()
  await page.getByText('home', { exact: true }).waitFor()
})
