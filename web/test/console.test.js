// SPDX-License-Identifier: Apache-2.0
// Each view and action of the page, in a real browser, against a cluster of three nodes.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { after, afterEach, before, test } from 'node:test'
import { gzipSync } from 'node:zlib'
import { eventually, isSoak, openPage, pause, startBrowser, startCluster } from './cluster.js'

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

// Screenshots help to debug a failed test.
afterEach(async (context) => {
  const folder = process.env.QUORATE_SCREENSHOTS
  if (folder) await page?.screenshot({ path: `${folder}/${context.name.replace(/\W+/g, '-').slice(0, 60)}.png` })
})

async function open(path) {
  await page.goto(node.url + path)
  await page.bringToFront()
}
const sentence = () => page.locator('.sentence').innerText()
const row = (text) => page.locator('main tr', { hasText: text })
const words = async (row) => (await row.innerText()).replace(/\s+/g, ' ')
const fact = (title) => page.locator('.facts div', { hasText: title })
const button = (name) => page.getByRole('button', { name, exact: true })

/** Checks the command in the open dialog, clicks `verb`, and waits for `result` if it is given. */
async function confirm(command, verb, result) {
  const dialog = page.getByRole('dialog')
  assert.equal(await dialog.locator('.command').innerText(), command)
  await dialog.getByRole('button', { name: verb, exact: true }).click()
  if (result) {
    await dialog.getByRole('status').getByText(result).waitFor()
    await dialog.getByRole('button', { name: 'Close' }).click()
  }
  await dialog.waitFor({ state: 'detached' })
}

async function act(name, command, verb, typed, result) {
  await button(name).first().click()
  if (typed) await page.getByRole('dialog').locator('input').last().fill(typed)
  await confirm(command, verb, result)
}

test('the overview shows the nodes, their addresses and limits, and the rate of each service, live', async () => {
  await open('/')
  await page.getByText('3 of 3 nodes are healthy.').waitFor()
  assert.equal(await page.locator('.nodes tbody tr').count(), 3)
  const third = page.locator('.nodes tr', { hasText: `127.0.0.1:${cluster.nodes[2].resp}` })
  await eventually(async () => /healthy .* [\d.]+ \w+ of [\d.]+ [MGT]B [\d.]+ \w+ of [\d.]+ [MGT]B/.test(await words(third)))
  const shell = await page.getByRole('region', { name: 'Connect' }).getByText(/^redis-cli /).innerText()
  assert.equal(cluster.shell(`${shell} ping`), 'PONG\n')
  const writing = setInterval(() => fetch(`${node.url}/v1/kv/load`, { method: 'PUT', body: 'x' }).catch(() => {}), 20)
  const rate = page.locator('.services tr', { hasText: 'Keys' }).locator('td').first()
  await eventually(async () => Number(await rate.innerText()) > 0)
  clearInterval(writing)
  await page.getByText('Node 1 started').waitFor()
})

test('the navigation leads to each service', async () => {
  await open('/')
  for (const title of ['Keys', 'Locks', 'Queues', 'Cache', 'Runs', 'Streams']) {
    await page.getByRole('navigation').getByRole('link', { name: new RegExp(`^${title}`) }).first().click()
    await page.waitForURL(`**/ui/${title.toLowerCase()}`)
    await page.getByRole('heading', { name: title, level: 1 }).waitFor()
  }
})

/** Opens `path` with mocked live data, which `change` derives from real data, and runs `look`. */
async function withLive(path, change, look) {
  const live = await fetch(`${node.url}/cluster/live`)
  const reader = live.body.pipeThrough(new TextDecoderStream()).getReader()
  let text = ''
  while (!text.includes('\n\n')) text += (await reader.read()).value
  await reader.cancel()
  const events = change(JSON.parse(/^data: (.*)$/m.exec(text)[1]))
  const body = Object.entries(events).map(([name, data]) => `event: ${name}\ndata: ${JSON.stringify(data)}\n\n`).join('')
  await page.route('**/cluster/live', (route) => route.fulfill({ contentType: 'text/event-stream', body }))
  await open(path)
  await look()
  await page.unrouteAll({ behavior: 'wait' })
}

test('the first minute of a node that has just started is one point of its history', async () => {
  const noon = 1_766_404_800
  const empty = (step) => ({ step, end: 0, services: {} })
  await withLive('/', (snapshot) => ({
    snapshot: { ...snapshot, second: noon - 1, history: { seconds: empty(1), minutes: empty(60) } },
    changes: { second: noon, values: {} },
  }), async () => {
    await button('24 h').click()
    // The chart spans the chosen time, although the history is shorter.
    const expected = await page.evaluate((ends) => ends.map((end) => new Date(1000 * end).toTimeString().slice(0, 5)), [noon - 86_400, noon - 60])
    const times = page.locator('.charts .times').first().locator('span')
    await eventually(async () => (await times.first().innerText()) === expected[0] && (await times.last().innerText()) === expected[1])
  })
})

test('the hit rate of the caches is that of the last seconds, not of all time', async () => {
  const counts = { 'services.cache.hits': 500, 'services.cache.misses': 500, 'services.cache.entries': 9 }
  const cache = { rate: [0], p99: [null], hits: [50], misses: [0] }
  await withLive('/', (snapshot) => ({
    snapshot: { ...snapshot, values: { ...snapshot.values, ...counts }, history: { ...snapshot.history, seconds: { step: 1, end: snapshot.second, services: { cache } } } },
    changes: { second: snapshot.second + 1, values: { 'services.cache.new_hits': 25, 'services.cache.new_misses': 25 } },
  }), async () => {
    await page.locator('nav li', { hasText: 'Cache' }).getByText('75.0 %').first().waitFor()
    await page.locator('.services tr', { hasText: 'Cache' }).getByText('75.0 % hits, 9 entries').waitFor()
  })
})

test('many deadlocks in a row are one event of the overview', async () => {
  const deadlock = (number) => ({ node: 1, number, at_ms: Date.now() - number, weight: 'warning', kind: 'deadlock', title: 'Deadlock resolved', detail: 'a waits for b of c, c waits for d of a' })
  await withLive('/', (snapshot) => ({ snapshot: { ...snapshot, events: [1, 2, 3, 4].map(deadlock) } }), async () => {
    await page.locator('.eventlist').getByText(/^4 times since /).waitFor()
    assert.equal(await page.locator('.eventlist li').count(), 1)
  })
})

test('the scale of a chart is not written over its events', async () => {
  const points = Array(600).fill(410)
  await withLive('/', (snapshot) => {
    const seconds = { step: 1, end: snapshot.second, services: { all: { rate: points, p99: points } } }
    return { snapshot: { ...snapshot, history: { ...snapshot.history, seconds } } }
  }, async () => {
    await page.locator('.uplot').first().waitFor()
    await page.evaluate(() => {
      globalThis.labels = []
      CanvasRenderingContext2D.prototype.fillText = (text, x, y) => globalThis.labels.push({ text, y })
    })
    await page.setViewportSize({ width: 1400, height: 900 }) // draws the charts again
    const labels = await eventually(() => page.evaluate(() => globalThis.labels.length && globalThis.labels))
    await page.setViewportSize({ width: 1440, height: 900 })
    // Labels must stay below the event markers, which take the top 14 pixels.
    for (const { text, y } of labels) assert.ok(y >= 21, `${text} is at ${y}`)
  })
})

test('every view says that it is loading while its script or its data is delayed', async () => {
  const views = isSoak ? ['keys', 'locks', 'queues', 'cache', 'runs', 'streams', 'nodes', 'groups', 'events'] : ['keys']
  const delays = [
    ['overview', /\/access\/self/],
    ['queues', /\/ui\/assets\/queues/],
    ...['overview', ...views].map((view) => [view, /\/(v1|cluster)\//]),
  ]
  for (const [view, requests] of delays) {
    const slow = await browser.newPage()
    await slow.route(requests, () => {})
    await slow.goto(`${node.url}/ui/${view}`, { waitUntil: 'commit' })
    await slow.getByRole('navigation', { name: 'Views' }).first().waitFor()
    await slow.getByText('Loading…').waitFor()
    await slow.close()
  }
})

test('a view that waits for its data says so', async () => {
  let answer
  const held = new Promise((done) => (answer = done))
  await page.route('**/v1/locks:busy*', (route) => held.then(() => route.continue()).catch(() => {}))
  await open('/ui/locks')
  await page.getByText('Loading…').waitFor()
  answer()
  await page.getByText('No locks are held.').first().waitFor()
  assert.equal(await page.getByText('Loading…').count(), 0)
  await page.unrouteAll({ behavior: 'wait' })
})

test('keys: are shown as a tree by prefix, and an edit detects concurrent writes', async () => {
  const items = Array.from({ length: 3000 }, (_, i) => ({ key: `user:${String(i).padStart(5, '0')}`, value: `{"id":${i}}` }))
  await node.ask('/v1/kv:put_many', { json: { items: [...items, { key: 'greeting', value: 'hello' }] } })
  await open('/ui/keys')
  await row('user:').getByText('3,000', { exact: true }).waitFor()
  await row('user:').getByRole('link').click()
  await row('user:00000').waitFor()
  assert.ok((await page.locator('main tbody tr').count()) < 150, 'only rows in sight are drawn')
  // Scrolling loads the remaining rows. The scroll height includes rows that are not rendered.
  await eventually(async () => {
    await page.locator('main').evaluate((main) => main.scrollTo(0, main.scrollHeight))
    return row('user:02999').isVisible()
  })
  assert.ok((await page.locator('main').evaluate((main) => main.scrollHeight)) > 3000 * 34)
  assert.ok((await page.locator('main tbody tr').count()) < 150, 'only rows in sight are drawn')
  await page.getByLabel('Type a prefix').fill('greet')
  await row('greeting').getByRole('link').click()
  const panel = page.getByRole('region', { name: 'greeting' })
  assert.equal(await panel.locator('.value').innerText(), 'hello')

  await panel.getByRole('button', { name: 'Edit' }).click()
  await panel.getByLabel('New value').fill('good morning')
  await node.ask('/v1/kv/greeting', { method: 'PUT', body: 'from elsewhere' })
  await panel.getByText('Somebody has changed the value').waitFor()
  await panel.getByRole('button', { name: 'Save' }).click()
  await panel.getByRole('alert').waitFor()
  assert.equal(await panel.getByLabel('New value').inputValue(), 'good morning', 'the input is kept')
  await panel.getByRole('button', { name: 'Cancel' }).click()

  await panel.getByRole('button', { name: 'Edit' }).click()
  await panel.getByLabel('New value').fill('good evening')
  await panel.getByRole('button', { name: 'Save' }).click()
  await eventually(async () => (await node.ask('/v1/kv/greeting')).value === 'good evening')
  await panel.locator('.changes li', { hasText: 'good evening' }).waitFor()
  await panel.getByRole('button', { name: 'Expiry…' }).click()
  await page.getByRole('dialog').getByLabel('Expires after').fill('30m')
  await confirm('quorate kv touch greeting --ttl 30m', 'Change it')
  await panel.getByText(/^in (29 min .*|30 min)$/).waitFor()
  await panel.getByRole('button', { name: 'Expiry…' }).click()
  await confirm('quorate kv persist greeting', 'Change it')
  await panel.getByText('never').waitFor()

  await act('Delete…', 'quorate kv delete greeting', 'Delete the key')
  await page.getByText('No key starts with greet.').waitFor()
})

test('keys: each Redis type is shown page by page, also in another database', async () => {
  const numbers = Array.from({ length: 150 }, (_, i) => `n${i}`)
  const commands = [['RPUSH', 'list', ...numbers], ['SADD', 'set', 'red'], ['HSET', 'hash', 'name', 'Ada'], ['ZADD', 'zset', '1.5', 'ada'], ['XADD', 'stream', '7-1', 'to', 'Bob']]
  const body = commands.map((words) => `*${words.length}\r\n${words.map((word) => `$${word.length}\r\n${word}\r\n`).join('')}`).join('')
  assert.ok((await fetch(`${node.url}/v1/kv:commands?keyspace=db2`, { method: 'POST', body })).ok)
  await eventually(async () => (await node.ask('/v1/keyspaces')).keyspaces.some(({ name }) => name === 'db2'))
  await open('/ui/keys')
  await page.getByLabel('Keyspace').selectOption('db2')
  await row('zset').getByText('sorted set').waitFor()
  for (const [name, first] of Object.entries({ set: 'red', hash: 'name Ada', zset: '1.5 ada', stream: '7-1 to: Bob', list: '0 n0' })) {
    await page.getByRole('link', { name, exact: true }).click()
    assert.equal((await words(page.getByRole('region', { name, exact: true }).locator('tbody tr').first())).trim(), first)
  }
  await button('Next').click()
  await page.getByText('101 to 150 of 150').waitFor()
  await row('n149').waitFor()
  assert.ok(await button('Next').isDisabled())
  await button('Previous').click()
  await page.getByText('1 to 100 of 150').waitFor()
})

test('keys: the slowest commands of all nodes, the hottest and largest keys, and memory by prefix', async () => {
  const redis = (...lines) => execFileSync('redis-cli', ['-p', cluster.nodes[2].resp, '-n', 3], { input: lines.join('\n') })
  const first = (name) => page.getByRole('table', { name }).locator('tbody tr').first()
  const carts = Array.from({ length: 1200 }, (_, i) => `cart:{a}${1000 + i} 12345678`)
  redis(`MSET ${carts.join(' ')}`, 'SETRANGE page:big:1 9989 x', 'INCR visits', 'INCR visits')
  redis('CONFIG SET slowlog-log-slower-than 0', 'SLOWLOG RESET', 'SET page:home "\\xff"', 'CONFIG SET slowlog-log-slower-than 10000')
  await open('/ui/redis')
  await row('SET page:home %FF').getByText('node 3').waitFor()
  await open('/ui/keys/db3?usage=1')
  await page.getByText('1,203 keys in db3').waitFor()
  assert.match(await words(first('Memory by prefix')), /cart: 1,200 /)
  assert.match(await words(first('Largest keys')), /page:big:1 string/)
  assert.match(await words(first('Hottest keys')), /visits 2/)
  await page.getByRole('link', { name: 'page:', exact: true }).click()
  await first('Memory by prefix').getByText('page:big:').waitFor()
  redis('CONFIG SET maxmemory-policy allkeys-lfu', ...Array(200).fill('APPEND page:home x'))
  await open('/ui/keys/db3?usage=1')
  await page.getByText('1,203 keys in db3').waitFor()
  await page.getByRole('columnheader', { name: 'Frequency' }).waitFor()
  assert.match(await words(first('Hottest keys')), /page:home/)
  redis('CONFIG SET maxmemory-policy noeviction', 'FLUSHDB')
})

test('keys: a key can be put, and a prefix can be deleted', async () => {
  await open('/ui/keys')
  await button('Put a key…').click()
  const dialog = page.getByRole('dialog')
  await dialog.getByLabel('Key').fill('tmp/a b')
  await dialog.getByLabel('Value').fill('1')
  assert.equal(await dialog.locator('.command').innerText(), "quorate kv put 'tmp/a b' 1 --if-absent")
  await dialog.getByRole('button', { name: 'Put the key' }).click()
  await row('tmp/a b').waitFor()
  await open('/ui/keys?prefix=tmp/')
  await button('Delete all…').click()
  await dialog.locator('input').fill('tmp/')
  await dialog.getByRole('button', { name: 'Delete them' }).click()
  await dialog.getByText('1 key was deleted.').waitFor()
})

test('locks: holders and waiters are shown, and a lock can be force released', async () => {
  const take = (name, owner, more) => node.ask(`/v1/locks/${name}/acquire`, { json: { owner, lease: '5m', ...more } })
  await take('accounts/1', 'report-1')
  await node.ask('/v1/locks/accounts/1/release', { json: { owner: 'report-1' } })
  await take('accounts/7', 'report-3')
  await take('invoices/12', 'billing-1')
  await take('accounts/7', 'billing-1', { wait: '5m', background: true })
  for (const n of [1, 2, 3, 4, 5, 6]) await take('invoices/12', `mailer-${n}`, { wait: '5m', background: true })
  // The overview shows the longest wait. The mocked response adds four minutes to it.
  await page.route('**/v1/locks:busy', async (route) => {
    const response = await route.fetch()
    const busy = await response.json()
    await route.fulfill({ response, json: { ...busy, now_ms: busy.now_ms + 240_000 } })
  })
  await open('/')
  await page.locator('.services tr', { hasText: 'Locks' }).getByText('2 held, 7 waiting, 1 for 4 min').waitFor()
  await page.unrouteAll({ behavior: 'wait' })
  await open('/ui/locks')
  await eventually(async () => /^report-3 blocks 7 other owners, the first for \d+ s\.$/.test((await sentence()).trim()))
  const graph = page.locator('.graph')
  await graph.getByText('mailer-*, 5 more').waitFor()
  assert.equal(await graph.locator('.box').count(), 4)
  assert.deepEqual(await page.locator('main tbody tr td:first-child').allInnerTexts(), ['invoices/12', 'accounts/7'])
  await graph.getByRole('button', { name: /^billing-1/ }).click()
  const panel = page.getByRole('region', { name: 'billing-1' })
  await panel.getByText('accounts/7').waitFor()
  await graph.getByRole('button', { name: /^report-3/ }).click()
  await page.getByRole('region', { name: 'report-3' }).getByText(/^\d.* \(p99 of accounts\/\*\)$/).waitFor()
  await page.getByRole('region', { name: 'report-3' }).getByText('5 min after its last sign of life').waitFor()
  await act('Break accounts/7…', 'quorate lock break accounts/7 --owner report-3', 'Break the lock')
  await eventually(async () => (await sentence()).startsWith('billing-1 blocks 6'))
  await page.getByRole('link', { name: 'invoices/12' }).first().click()
  await page.getByText('6 owners wait for this lock.').waitFor()
  await act('Break…', 'quorate lock break invoices/12 --owner billing-1', 'Break the lock')
  await page.getByText('5 owners wait for this lock.').waitFor()
  assert.equal((await node.ask('/v1/locks/invoices/12')).holders[0].owner, 'mailer-1')
})

/** A queue in which the first `dead` messages have failed. */
async function fillQueue(name, bodies, dead) {
  const queue = `/v1/queues/${name}`
  await node.ask(queue, { method: 'PUT', json: { deliveries_max: 1 } })
  await node.ask(`${queue}/produce`, { json: { messages: bodies.map((body) => ({ body })) } })
  const { messages } = await node.ask(`${queue}/consume`, { json: { limit: dead } })
  await node.ask(`${queue}/nack`, { json: { receipts: messages.map((message) => message.receipt) } })
}

test('queues: dead messages are seen, sent again and deleted', async () => {
  await fillQueue('invoice.render', ['one', 'two'], 2)
  await open('/ui/queues')
  await page.getByText('2 dead messages in invoice.render.').waitFor()
  await page.locator('nav li', { hasText: 'Queues' }).getByText('2 dead').first().waitFor()
  await row('invoice.render').getByRole('link').click()
  await button('Dead').click()
  await row('one').waitFor()
  await act('Redrive…', 'quorate queue redrive invoice.render', 'Send 2 messages again')
  await page.getByText('No message is dead.').waitFor()
  await fact('Ready').getByText('2', { exact: true }).waitFor()
  await button('Active').click()
  await button('Purge…').click()
  const remove = page.getByRole('button', { name: 'Delete 2 messages' })
  assert.ok(await remove.isDisabled(), 'its name has to be typed first')
  const request = await page.getByText('Type invoice.render to confirm').boundingBox()
  assert.ok(request.height < 30, 'it stands on one line')
  await page.keyboard.press('Escape')
  await act('Purge…', 'quorate queue purge invoice.render', 'Delete 2 messages', 'invoice.render')
  await page.getByText('There are no messages.').waitFor()
  await open('/ui/events')
  await row('2 dead messages in invoice.render').waitFor()
})

test('queues: purging dead messages keeps the other messages', async () => {
  await fillQueue('mails', ['broken', 'whole', 'sound'], 1)
  await open('/ui/queues/mails')
  await row('broken').waitFor()
  await open('/ui/queues/mails?show=dead')
  await row('broken').waitFor()
  await button('Purge dead messages…').click()
  await page.getByRole('dialog').getByText('Deletes 1 dead message.').waitFor()
  await page.keyboard.press('Escape')
  await page.getByRole('dialog').waitFor({ state: 'detached' })
  await row('broken').waitFor()
  await act('Purge dead messages…', 'quorate queue purge mails --dead', 'Delete 1 message', 'mails')
  await page.getByText('No message is dead.').waitFor()
  await button('Active').click()
  await row('whole').waitFor()
  await row('sound').waitFor()
  const { waiting, dead } = await node.ask('/v1/queues/mails')
  assert.deepEqual({ waiting, dead }, { waiting: 2, dead: 0 })
})

test('queues: a message is sent, found and read whole, and the charts show it', async () => {
  await node.ask('/v1/queues/letters/produce', { json: { messages: [{ body: 'first', headers: { type: 'Invoice' } }] } })
  await open('/ui/queues/letters')
  await page.getByRole('figure', { name: 'Ready: 1' }).waitFor()
  await button('Send a message…').click()
  await page.getByRole('dialog').getByLabel('Body').fill('dear ada')
  await page.getByRole('dialog').getByLabel('Key').fill('ada')
  await confirm("quorate queue produce letters 'dear ada' --key ada", 'Send the message', 'Message 2 was sent.')
  await page.getByRole('figure', { name: 'Ready: 2' }).waitFor()
  await page.getByLabel('Find in body, key or headers').fill('invoice')
  await page.getByText('1 of 2 messages').waitFor()
  await button('first').click()
  await page.getByRole('dialog').getByText('type: Invoice').waitFor()
  const { messages } = await node.ask('/v1/queues/letters/consume', { json: { limit: 2 } })
  assert.deepEqual(messages.map(({ body, key, deliveries }) => [body, key, deliveries]), [['first', undefined, 1], ['dear ada', 'ada', 1]])
  const sending = setInterval(() => node.ask('/v1/queues/letters/produce', { json: { messages: [{ body: 'x' }] } }).catch(() => {}), 200).unref()
  await page.getByRole('figure', { name: /^In per second: [\d.]*[1-9]/ }).waitFor()
  clearInterval(sending)
})

test('queues: the charts start with the history of the node, and have a scale and distinct times', async () => {
  await node.ask('/v1/queues/unused', { method: 'PUT', json: { lease: '1m' } })
  await open('/ui/queues/unused')
  const note = page.getByText('These charts start with this page.')
  await note.waitFor()
  const times = page.locator('.charts .times').first().locator('span')
  assert.equal(new Set(await times.allInnerTexts()).size, 3)
  const noon = 1_766_404_800
  const points = Array(901).fill(700)
  await page.route('**/cluster/history*', (route) => route.fulfill({ json: { step: 2, end: noon, points: { ready: points, in_flight: [], produced: points, acknowledged: [] } } }))
  await page.evaluate(() => {
    globalThis.labels = new Set()
    CanvasRenderingContext2D.prototype.fillText = (text) => globalThis.labels.add(text)
  })
  await note.waitFor({ state: 'hidden' })
  assert.equal(await times.first().innerText(), await page.evaluate((at) => new Date(1000 * at).toTimeString().slice(0, 5), noon - 1800))
  await eventually(() => page.evaluate(() => globalThis.labels.has('600') && globalThis.labels.has('200')))
  await page.unrouteAll({ behavior: 'wait' })
})

test('queues: each partition is shown with its leader', async () => {
  const queue = '/v1/queues/orders'
  await node.ask(queue, { method: 'PUT', json: { partitions: 3 } })
  await node.ask(`${queue}/produce`, { json: { messages: Array.from({ length: 30 }, (_, i) => ({ body: 'x', key: `customer-${i}` })) } })
  await open('/ui/queues/orders')
  const partitions = page.getByRole('table', { name: 'Partitions' }).locator('tbody tr')
  await eventually(async () => (await partitions.count()) === 3)
  assert.match(await partitions.first().innerText(), /node \d/)
  await fact('Ready').getByText('30', { exact: true }).waitFor()
  const received = async () => (await node.ask('/v1/queues/orders/consume', { json: {} })).messages.length
  await act('Pause…', 'quorate queue configure orders --paused yes', 'Pause')
  await button('Resume…').waitFor()
  assert.equal(await received(), 0)
  await act('Resume…', 'quorate queue configure orders --paused no', 'Resume')
  await button('Pause…').waitFor()
  assert.equal(await received(), 1)
})

test('cache: hit rates and states, by region and node', async () => {
  await open('/ui/cache')
  await page.getByText('The cache API has no copies of values.').waitFor()
  await node.ask('/v1/caches/default/theme', { method: 'PUT', body: 'blue' })
  // The node that leads the group has the value anyway, the others keep a copy.
  // Keep reading, because a cached copy may expire on a busy machine.
  const reading = setInterval(() => cluster.nodes.forEach((each) => fetch(`${each.url}/v1/caches/default/theme`).catch(() => {})), 100).unref()
  await page.getByText(/^Since the nodes started, they have answered [\d.]+ % of the reads from their own memory\.$/).waitFor()
  await page.getByRole('figure', { name: /^Hit rate over 20 seconds: [\d.]+ %$/ }).waitFor()
  await row('default').getByText('100 % shared').waitFor()
  clearInterval(reading)
  await row('default').getByRole('link').click()
  await page.waitForURL('**/ui/cache/default')
  const nodes = page.getByRole('table', { name: 'Nodes' }).locator('tbody tr')
  await eventually(async () => (await nodes.count()) === 3)
})

test('cache: a key is shown in each of its MESI states', async () => {
  const configure = (delay) => node.ask('/v1/caches/walk', { method: 'PUT', body: JSON.stringify({ write_back: delay }) })
  await configure('1h')
  await open('/ui/cache/walk')
  await page.getByText('No node has a copy of a value yet.').waitFor()
  const steps = page.getByRole('table', { name: 'MESI states' })
  await node.ask('/v1/caches/walk/key', { method: 'PUT', body: 'a' })
  await steps.getByText('modified').first().waitFor()
  await configure('10ms')
  await steps.getByText('exclusive').first().waitFor()
  assert.ok(await steps.getByText('modified').count())
})

test('runs: a timeline by worker, the output of what failed, and a run is cancelled', async () => {
  await open('/ui/runs')
  await page.getByText('No worker runs.').waitFor()
  cluster.run('worker', '--name', 'build-1', '--cpu', '3')
  await row('build-1').waitFor()
  const task = (name, command) => ({ name, payload: JSON.stringify({ command }) })
  const tasks = [task('parser', 'echo fine'), task('writer', 'echo expected 3, found 4; exit 1'), task('slow', 'sleep 600')]
  await node.ask('/v1/runs/nightly/tasks', { json: { last: true, tasks } })
  await row('nightly').getByRole('link').click()
  await page.getByText(/^2 of 3 tasks ended, 1 failed\./).waitFor()
  await page.getByRole('img', { name: 'Timeline: 3 tasks on 1 worker' }).waitFor()
  await page.getByRole('region', { name: 'Task 2' }).getByText(/^expected 3, found 4$/m).waitFor()
  await button('Running').click()
  await row('slow').waitFor()
  await open('/')
  await page.locator('.services tr', { hasText: 'Runs' }).getByText('1 task running, 0 waiting').waitFor()
  await open('/ui/runs/nightly')
  await button('All').click()
  await row('parser').getByRole('button').click()
  await page.getByRole('region', { name: 'Task 1' }).getByText('fine', { exact: true }).waitFor()
  await act('Cancel…', 'quorate runs cancel nightly', 'Cancel the run')
  await page.getByText(/^The run was cancelled after/).waitFor()

  // On a phone, the time labels of a four-minute run must not overlap.
  const phone = await openPage(browser, node.url, { viewport: { width: 390, height: 844 } })
  await phone.route('**/v1/runs/nightly?*', async (route) => {
    const response = await route.fetch()
    const run = await response.json()
    await route.fulfill({ response, json: { ...run, created_at_ms: run.ended_at_ms - 250_000 } })
  })
  await phone.addInitScript(() => {
    const write = CanvasRenderingContext2D.prototype.fillText
    globalThis.times = []
    CanvasRenderingContext2D.prototype.fillText = function (text, x, y) {
      if (text === '0') globalThis.times = []
      if (y === 11) globalThis.times.push({ text, from: x, to: x + this.measureText(text).width })
      write.call(this, text, x, y)
    }
  })
  await phone.goto(`${node.url}/ui/runs/nightly`)
  const times = await eventually(() => phone.evaluate(() => globalThis.times.some(({ text }) => text.includes('min')) && globalThis.times))
  times.slice(1).forEach(({ text, from }, i) => assert.ok(from > times[i].to + 4, `${times[i].text} is under ${text}`))
  await phone.context().close()
})

test('runs: the tasks of a batch are drawn in sequence, and labels hide no failure', async () => {
  const [pool, worker] = ['batches', '/v1/workers/build-3']
  const task = (name) => ({ name, family: 'web', payload: '{"command":"true"}', expected: '10ms' })
  const failing = 'a test whose name is too long for the place behind its bar'
  await node.ask(worker, { method: 'PUT', json: { pool, cpu: 2, lease: '5m' } })
  await node.ask('/v1/runs/batched/tasks', { json: { pool, last: true, tasks: ['one', failing, 'three', 'four'].map(task) } })
  const { tasks } = await node.ask(`${worker}/take`, { json: { pool, limit: 4, number: 1 } })
  const leased = Date.now()
  assert.equal(new Set(tasks.map(({ attempt }) => attempt.split('-')[2])).size, 2, 'two batches')
  await open(`/ui/runs/batched?pool=${pool}`)
  await page.getByText('2 of 2 busy').waitFor()
  await pause(1000)
  // The second task ends now, near the right edge.
  const took = Math.round((Date.now() - leased) / 4)
  const results = tasks.map(({ attempt }, i) => (i === 1 ? { attempt, verdict: 'failed', duration: `${took}ms` } : { attempt, verdict: 'passed', duration: `${3 * took}ms` }))
  await node.ask('/v1/attempts/report', { json: { pool, results } })
  await page.getByText(/^1 failed of 4 tasks/).waitFor()
  const { created_at_ms: begin, ended_at_ms: end } = await node.ask(`/v1/runs/batched?pool=${pool}`)
  // Samples a line of pixels through the middle of the timeline's first row.
  const seen = () => page.locator('.timeline canvas').evaluate((canvas) => {
    const red = getComputedStyle(document.documentElement).getPropertyValue('--badf')
    const { data } = canvas.getContext('2d').getImageData(0, 27, canvas.width, 1)
    const pixels = Array.from({ length: canvas.width }, (_, x) => `#${[0, 1, 2].map((i) => data[4 * x + i].toString(16).padStart(2, '0')).join('')}`)
    return { first: pixels.indexOf(red), count: pixels.filter((each) => each === red).length, width: canvas.width - 118 }
  })
  await eventually(async () => {
    const { first, count, width } = await seen()
    const scale = width / (end - begin)
    assert.ok(count > 0.9 * took * scale, `${count} pixels of the bar are seen`)
    assert.ok(first > 104 + 2 * took * scale, `it begins at ${first}`)
    return true
  }, isSoak ? 5000 : undefined)
})

test('runs: the page gives the commands that run the failed tests again, and those without a result', async () => {
  await page.context().grantPermissions(['clipboard-read', 'clipboard-write'])
  const inFolder = (line) => cluster.shell(`mkdir -p ~/web && cd ~/web && ${line}`)
  cluster.run('worker', '--name', 'build-2', '--pool', 'checks', '--cpu', '1')
  // The longest test is scheduled first.
  inFolder("printf 'sleep 0.5; test -e repaired\\nsleep 0.1\\nsleep 0.2\\n' > checks")
  /** The command that the page copies, after the first test has failed and the others were not run. */
  const afterFailure = async (name, command) => {
    inFolder('quorate test commands checks --pool checks --fail-fast || true')
    const { runs } = await node.ask('/v1/runs?pool=checks')
    await open(`/ui/runs/${runs[0].name}?pool=checks`)
    await page.getByText('1 failed').waitFor()
    await act(name, command, 'Copy the command', '', 'The command is copied.')
    return page.evaluate(() => navigator.clipboard.readText())
  }
  const rest = await afterFailure('Run the rest…', 'quorate test rerun')
  const printed = inFolder(`${rest} 2>&1; echo "exit $?"`)
  assert.match(printed, /2 passed/)
  assert.match(printed, /failed before the run was stopped: sleep 0.5; test -e repaired/)
  assert.match(printed, /^exit 1$/m, 'the earlier failure still counts')
  const failed = await afterFailure('Rerun failures…', 'quorate test --last-failed')
  assert.match(inFolder(`touch repaired && ${failed}`), /1 passed/)
})

test('runs: a task says why it waits, shows its arguments and is retried; runs are filtered', async () => {
  const [pool, worker] = ['pictures', '/v1/workers/python-1']
  const task = (name, file, more) => ({ name, arguments: `'${file}'`, labels: [name], payload: `{"args":["${file}"]}`, ...more })
  await node.ask('/v1/runs/holiday/tasks', { json: { pool, last: true, tasks: [task('shrink', 'a.png'), task('shrnk', 'b.png'), task('shrink', 'c.png', { after: [2] })] } })
  await open(`/ui/runs/holiday?pool=${pool}`)
  await page.getByText('2 tasks cannot run: the pool pictures has no worker.').waitFor()
  await node.ask(worker, { method: 'PUT', json: { pool, labels: ['shrink'], lease: '5m' } })
  const { tasks: [{ attempt }] } = await node.ask(`${worker}/take`, { json: { pool, number: 1 } })
  await page.getByText('1 task cannot run: no worker has the label shrnk.').waitFor()
  await button('Waiting').click()
  await eventually(async () => (await words(row('c.png'))).trim() === "3 blocked shrink('c.png') task 2 must end first")

  const output_base64 = gzipSync('a long story\n'.repeat(99)).toString('base64')
  await node.ask('/v1/attempts/report', { json: { pool, results: [{ attempt, verdict: 'crashed', message: 'signal 11', output_base64 }] } })
  await button('Problems').click()
  const details = page.getByRole('region', { name: 'Task 1' })
  await details.getByText('{"args":["a.png"]}').waitFor()
  await details.getByText(/^signal 11\s+a long story/).waitFor()
  await act('Retry…', 'quorate runs retry holiday 1 --pool pictures', 'Retry the task')
  await page.waitForURL(/holiday-retry-\d+/)
  await row("shrink('a.png')").getByText('waiting').waitFor()

  await open(`/ui/runs?pool=${pool}`)
  await row('holiday-retry').waitFor()
  await button('Failed').click()
  await page.getByText('1 run with failures.').waitFor()
  await row('holiday').getByText('no worker has the label shrnk').waitFor()
  await node.ask(worker, { method: 'PUT', json: { pool, lease: '1s' } })
  await open('/ui/events')
  await row('was lost').filter({ hasText: 'python-1 of the pool pictures' }).waitFor()
})

test('streams: a job that failed says why, and one that runs shows its bottleneck', async () => {
  const worker = '/v1/stream-workers/host-1'
  await open('/ui/streams')
  await page.getByText('No worker runs.').waitFor()
  const script = `CREATE TABLE visits (page VARCHAR) WITH (connector = 'kafka', brokers = 'x'); -- from nowhere
    CREATE TABLE names (page VARCHAR, title VARCHAR) WITH (connector = 'kafka', brokers = 'x');
    CREATE TABLE pages (title VARCHAR, visits BIGINT) WITH (connector = 'keys');
    INSERT INTO pages SELECT title, count(*) FROM visits JOIN names ON visits.page = names.page GROUP BY title;`
  for (const job of ['clicks', 'wrong']) await node.ask(`/v1/jobs/${job}/submit`, { json: { script } })
  await page.getByText('2 jobs wait, because no worker runs.').waitFor()
  const tokens = {}
  for (let i = 0; i < 2; i++) {
    const { jobs } = await node.ask(`${worker}/take`, { json: { slots: 2, lease: '5m' } })
    tokens[jobs[0].job] = jobs[0].token
  }
  await node.ask(`${worker}/end`, { json: { job: 'wrong', token: tokens.wrong, outcome: 'fatal', error: 'no such column: pge' } })
  const steps = [
    { name: 'visits', rows_per_second: 1000, busy: [10, 12] },
    { name: 'names', rows_per_second: 100, busy: [1, 1] },
    { name: 'join INNER (page = page)', rows_per_second: 1100, busy: [20, 81], inputs: [0, 1] },
    { name: 'group by title, count_star()', rows_per_second: 900, busy: [5, 6], inputs: [2], hot_key: 'News', hot_share: 31 },
    { name: 'pages', rows_per_second: 12, busy: [0, 0], inputs: [3] },
  ]
  const complete = (number) => {
    const partitions = [{ name: 'names/4', event_time: (Date.now() - 9000) * 1000, lag: 7 }, { name: 'visits', event_time: Date.now() * 1000 }]
    return node.ask(`${worker}/complete`, { json: { job: 'clicks', token: tokens.clicks, number, state: 'x', bytes: 2048, rows: 1100 * number, steps, partitions, changes: number > 1, checkpoint_time: '30ms' } })
  }
  await complete(1)
  await page.getByText('1 job has failed: wrong.').waitFor()
  await row('wrong').getByText('no such column: pge').waitFor()
  await row('clicks').getByRole('link').click()
  await page.getByText('join is the bottleneck: thread 2 is at 100 %.').waitFor()
  await page.getByRole('img', { name: 'From visits, names to pages' }).waitFor()
  await complete(2)
  await page.locator('.flow .note', { hasText: 'holds the watermark' }).waitFor()
  await page.locator('.flow .note', { hasText: 'Hot key: News, 31 %' }).waitFor()
  assert.match(await page.locator('.script .marked').innerText(), /JOIN names/)
  const partitions = page.getByRole('table', { name: 'Partitions' }).locator('tbody tr')
  assert.match(await words(partitions.first()), /^names\/4 .* 7$/)
  const checkpoints = page.getByRole('table', { name: 'Checkpoints' }).locator('tbody tr')
  await eventually(async () => (await checkpoints.count()) === 2)
  assert.match(await words(checkpoints.first()), /^2 .* 2\.0 KB changes$/)
  assert.match(await words(checkpoints.last()), /^1 .* 30\.0 ms 2\.0 KB all$/)
  const rate = page.locator('.chart strong').first()
  await eventually(async () => Number((await rate.innerText()).replaceAll(',', '')) > 0)
  await node.ask(`${worker}/report`, { json: { job: 'clicks', token: tokens.clicks, stalled_on: 'the sink pages', latency_p50: '12ms', latency_p95: '45ms', latency_p99: '230ms' } })
  await open('/ui/streams')
  await row('clicks').getByText('stalled').waitFor()
  await row('clicks').getByRole('link').click()
  assert.notEqual(await rate.innerText(), '–', 'the list has seen the job before')
  await page.getByText('The job is stalled: it waits for the sink pages.').waitFor()
  for (const name of ['median: 12.0 ms', 'p95: 45.0 ms', 'p99: 230 ms']) await page.getByRole('figure', { name: `Latency of a record, ${name}` }).waitFor()
  await eventually(async () => (await node.ask('/cluster/history?service=stream&pool=default&name=clicks')).points.latency_p99_us.includes(230_000))
  const { width, height } = page.viewportSize()
  await page.setViewportSize({ width: 390, height })
  const overflowing = () => page.locator('.chart .times').evaluateAll((rows) => rows.filter((row) => row.scrollWidth > row.clientWidth).length)
  await eventually(async () => (await overflowing()) === 0)
  await page.setViewportSize({ width, height })
  await button('Savepoint…').click()
  await button('Keep the state').click()
  await page.getByText(/^Savepoint \d+ was kept/).waitFor()
  await button('Close').click()
  await button('Scale…').click()
  await page.getByRole('dialog').getByLabel('Threads').fill('4')
  await confirm('quorate stream rescale clicks 4', 'Change it')
  await page.getByText('The job waits for a worker.').waitFor()
  await act('Cancel…', 'quorate stream cancel clicks', 'Cancel the job')
  await page.getByText('The job was cancelled').waitFor()
  await page.route('**/v1/jobs/clicks?*', async (route) => route.fulfill({ json: { ...await (await route.fetch()).json(), state: 'stopping' } }))
  await page.getByText('may still run in Flink').waitFor()
  assert.equal(await page.getByRole('button', { name: 'Remove…' }).count(), 0)
  await page.unroute('**/v1/jobs/clicks?*')
  await act('Remove…', 'quorate stream delete clicks', 'Remove the job', 'clicks')
  await page.getByText('There is no such job.').waitFor()
  await open('/ui/events')
  await row('Job wrong has failed').getByRole('link', { name: 'Look' }).click()
  await page.getByText('no such column: pge').waitFor()
  await page.getByText(/^The job failed \d+ s ago\.$/).waitFor()
  await fact('Unread rows').getByText('–').waitFor()
})

test('streams: a step in Python shows its function, file and line', async () => {
  const worker = '/v1/stream-workers/host-2'
  await node.ask('/v1/jobs/shop/submit', { json: { script: 'SELECT 1;' } })
  const { jobs } = await node.ask(`${worker}/take`, { json: { lease: '5m' } })
  const steps = ['orders', 'map add_discount (shop_orders.py:12)', 'totals'].map((name, i) => ({ name, rows_per_second: 5, busy: [1], inputs: i ? [i - 1] : [] }))
  await node.ask(`${worker}/complete`, { json: { job: 'shop', token: jobs[0].token, number: 1, state: 'x', steps } })
  await open('/ui/streams/shop')
  assert.equal(await page.locator('.flow .query .name').textContent(), 'map add_discount')
  assert.equal(await page.locator('.flow .query .what').textContent(), 'shop_orders.py:12')
})

test('streams: a long script is shortened to whole statements', async () => {
  const table = (name) => `CREATE TABLE ${name} (\n  page VARCHAR,\n  title VARCHAR\n)\n  WITH (connector = 'kafka', brokers = 'x');\n`
  await node.ask('/v1/jobs/long/submit', { json: { script: `${['a', 'b', 'c'].map(table).join('')}\nINSERT INTO c\nSELECT * FROM a;` } })
  await open('/ui/streams/long')
  assert.match(await page.locator('.script').innerText(), /^CREATE TABLE c/)
  const steps = await page.getByRole('heading', { name: 'Steps' }).boundingBox()
  assert.ok(steps.x < 300, 'its title stands on the left')
})

test('events: a phone shows each event in full, with its reason and its link', async () => {
  const phone = await openPage(browser, `${node.url}/ui/events`, { viewport: { width: 390, height: 844 } })
  const event = phone.locator('main tr', { hasText: 'Job wrong has failed' })
  await event.getByText('no such column: pge').filter({ visible: true }).waitFor()
  const { x, width } = await event.getByRole('link', { name: 'Look' }).boundingBox()
  assert.ok(x + width < 390, `the link ends at ${x + width}`)
  assert.ok(await phone.locator('.table').evaluate((card) => card.scrollWidth <= card.clientWidth), 'nothing is cut off')
  await phone.context().close()
  assert.deepEqual(phone.problems, [])
})

test('groups: a leader is moved', async () => {
  await open('/ui/groups')
  const group = page.locator('main tbody tr').last()
  const id = await group.locator('b').innerText()
  await group.getByRole('button').click()
  const dialog = page.getByRole('dialog')
  const target = await dialog.getByRole('option').last().getAttribute('value')
  await dialog.getByLabel('New leader').selectOption(target)
  assert.equal(await dialog.locator('.command').innerText(), `quorate cluster transfer ${id} ${target}`)
  await dialog.getByRole('button', { name: 'Move the leader' }).click()
  await dialog.waitFor({ state: 'detached' })
  await eventually(async () => (await node.ask('/cluster/status')).groups.find((each) => each.id === Number(id)).leader === Number(target))
})

test('groups: a group shows its keyspaces with their sizes, and its pin', async () => {
  cluster.shell('quorate keyspace create placed --group 2 && quorate kv put k 123456789 --keyspace placed && quorate cluster pin 2 1')
  await open('/ui/groups')
  await page.locator('main tbody tr', { hasText: 'pinned to 1' }).getByText(/placed \(10\sB\)/).waitFor()
  cluster.shell('quorate cluster pin 2 none && quorate keyspace delete placed')
})

test('nodes: a node has the history of its CPU, memory and traffic', async () => {
  const history = () => node.ask('/cluster/history?service=node&name=2').catch(() => ({ points: {} }))
  await eventually(async () => {
    const lines = Object.values((await history()).points)
    return lines.length === 4 && lines.every((points) => points.some((value) => value != null))
  })
  await open('/ui/nodes/2')
  for (const name of [/^CPU, of one core: \d+ %$/, /^Resident memory: [\d.]+ MB$/, /^Sent to other nodes per second: [\d.]+ .?B$/, /^Received from them per second: [\d.]+ .?B$/]) {
    await page.getByRole('figure', { name }).waitFor()
  }
})

test('nodes: a node can be added and removed, and the groups can be balanced', async () => {
  await open('/ui/nodes')
  await page.getByText('The cluster can lose 1 host.').waitFor()
  await button('Add a node…').click()
  await page.getByRole('dialog').getByLabel('Address between nodes').fill('127.0.0.1:1')
  await confirm('quorate cluster add-node 127.0.0.1:1', 'Add the node', 'It is node 4.')
  await row('127.0.0.1:1').getByRole('link').click()
  await act('Remove node 4…', 'quorate cluster delete-node 4 --force', 'Remove the node', '4', 'will move')
  await page.getByText('There is no node 4.').waitFor()
  await open('/ui/nodes')
  await act('Rebalance…', 'quorate cluster rebalance', 'Rebalance', '', 'will move')
})

test('keyboard: views, filter, rows, commands, search and help', async () => {
  await open('/')
  await page.getByText('nodes are healthy').waitFor()
  await page.keyboard.press('g')
  await page.keyboard.press('q')
  await page.waitForURL('**/ui/queues')
  await row('invoice.render').waitFor()
  await page.keyboard.press('/')
  await page.keyboard.type('jobs')
  await page.getByText('No queue starts with jobs.').waitFor()
  await page.keyboard.press('Escape')
  await button('Clear the filter').click()
  await row('orders').waitFor()
  for (const key of ['j', 'j', 'k', 'Enter']) await page.keyboard.press(key)
  await page.waitForURL('**/ui/queues/orders')
  await page.keyboard.press('?')
  await page.getByRole('dialog', { name: 'All keys' }).waitFor()
  await page.keyboard.press('Escape')
  await page.keyboard.press('Control+k')
  await page.getByRole('combobox', { name: 'Search everything' }).fill('user:0001')
  await page.getByRole('option', { name: 'user:00010' }).waitFor()
  await page.keyboard.press('Enter')
  await page.waitForURL(/ui\/keys/)
  const before = await page.evaluate(() => document.documentElement.dataset.theme)
  await page.keyboard.press('t')
  assert.notEqual(await page.evaluate(() => document.documentElement.dataset.theme), before)
  await page.keyboard.press('t')
})

test('commands are copied, also where the browser gives no clipboard: without TLS', async () => {
  await page.context().grantPermissions(['clipboard-read', 'clipboard-write'])
  for (const [view, command, hasClipboard] of [['queues', 'quorate queue list', true], ['nodes', 'quorate cluster status', false]]) {
    await open(`/ui/${view}`)
    await page.locator('.bar code', { hasText: command }).waitFor()
    const clipboard = await page.evaluateHandle(() => navigator.clipboard)
    if (!hasClipboard) await page.evaluate(() => Object.defineProperty(navigator, 'clipboard', { value: undefined }))
    await page.keyboard.press('y')
    const line = `${command} --node ${new URL(node.url).host}`
    await eventually(async () => (await clipboard.evaluate((place) => place.readText())) === line)
  }
})

test('the open page stays up to date when a leader is killed', async () => {
  await open('/')
  await page.getByText('3 of 3 nodes are healthy.').waitFor()
  const { groups } = await node.ask('/cluster/status')
  const victim = cluster.nodes.find((each) => each !== node && groups.some((group) => group.leader === each.number))
  await victim.kill()
  await page.getByText(`Node ${victim.number} does not respond.`).first().waitFor()
  await page.locator('.nodes tr', { hasText: /down for \d+ s/ }).waitFor()
  await page.getByText('2 of 3 nodes are healthy.').waitFor()
  await page.locator('.eventlist', { hasText: `Node ${victim.number} does not respond` }).waitFor()
  cluster.restart(victim)
  await page.getByText(`Node ${victim.number} responds again`).waitFor({ timeout: 40_000 })
})

test('without a majority, views are marked as stale and show only known facts', async () => {
  await open('/ui/queues')
  await row('orders').waitFor()
  const groups = await openPage(browser, `${node.url}/ui/groups`)
  await groups.getByText('All 5 groups have a leader and all of their replicas.').waitFor()
  const others = cluster.nodes.filter((each) => each !== node)
  await Promise.all(others.map((each) => each.kill()))
  // Without a quorum, a request may take ten seconds to fail.
  await page.getByText('What you see is not up to date: ').waitFor(isSoak ? { timeout: 9000 } : {})
  assert.equal(await row('orders').count(), 1)
  await groups.getByText('5 groups have no leader.').waitFor()
  await groups.context().close()
  await open('/')
  await page.getByText('The cluster is unavailable: nodes 2 and 3 do not respond.').waitFor()
  for (const title of ['Keys', 'Queues']) {
    const state = page.locator('.services tr', { hasText: title }).locator('td').last()
    await eventually(async () => (await state.innerText()) === '–')
    assert.match(await page.locator('nav li', { hasText: title }).first().innerText(), /–$/)
  }
  await open('/ui/queues')
  others.forEach(cluster.restart)
  await row('orders').waitFor()
  await page.getByText('What you see is not up to date: ').waitFor({ state: 'detached' })
})

test('the page keeps its data and shows their age when its node is killed', async () => {
  await open('/')
  await page.getByText('3 of 3 nodes are healthy.').waitFor()
  await node.kill()
  await page.getByText(/Node 1 does not respond\. Data is \d+ s old\./).waitFor()
  const other = page.getByRole('link', { name: 'Open node 2' })
  await other.waitFor()
  assert.equal(await other.getAttribute('href'), `${cluster.nodes[1].url}/`)
  assert.equal(await page.locator('.nodes tbody tr').count(), 3)
  cluster.restart(node)
  await page.getByText('Live from node 1').waitFor({ timeout: 40_000 })
})
