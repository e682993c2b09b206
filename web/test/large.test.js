// SPDX-License-Identifier: Apache-2.0
// Tests the console against a large cluster: 1,000 groups and a million keys. Outside the soak,
// the cluster is smaller and time limits are not checked.
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { isSoak, openPage, startBrowser, startCluster } from './cluster.js'

const groups = isSoak ? 1000 : 300
const keys = isSoak ? 1_000_000 : 20_000
const batch = 10_000
const keyOf = (number) => `user:${String(number).padStart(7, '0')}`
// Time limits for the page itself, in milliseconds. isWithin() allows several attempts.
const opensWithin = 1000
const frameWithin = 200

let cluster
let node
let browser
let page

before(async () => {
  cluster = await startCluster({ count: 1, groups })
  node = cluster.nodes[0]
  for (let begin = 0; begin < keys; begin += batch) {
    const items = Array.from({ length: batch }, (_, i) => ({ key: keyOf(begin + i), value: 'x' }))
    await node.ask('/v1/kv:put_many', { json: { items } })
  }
  browser = await startBrowser()
  page = await openPage(browser, node.url)
})
after(async () => {
  await browser?.close()
  await cluster?.stop()
  assert.deepEqual(page.problems, [])
})

const row = (text) => page.locator('main tr', { hasText: text })

/** Returns the longest interval between two animation frames while `action` runs. */
async function longestFrame(action) {
  await page.evaluate(() => {
    const watch = (globalThis.watch = { longest: 0, last: performance.now(), on: true })
    const look = (now) => {
      watch.longest = Math.max(watch.longest, now - watch.last)
      watch.last = now
      if (watch.on) requestAnimationFrame(look)
    }
    requestAnimationFrame(look)
  })
  await action()
  return page.evaluate(() => ((globalThis.watch.on = false), globalThis.watch.longest))
}

/** `measure` returns milliseconds. The fastest attempt counts, since other load only adds time. */
async function isWithin(limit, measure) {
  if (!isSoak) return `${Math.round(await measure())} ms`
  const times = []
  while (times.length < 8 && !(Math.min(...times) < limit)) times.push(Math.round(await measure()))
  assert.ok(Math.min(...times) < limit, `${times} ms, at most ${limit}`)
  return `${Math.min(...times)} ms`
}

const opening = (view, content) => async () => {
  await page.goto(node.url + view)
  await page.locator(content).first().waitFor()
  return page.evaluate(() => performance.now())
}

test('many groups: all are listed, and the page stays responsive', async (context) => {
  context.diagnostic(`opens in ${await isWithin(opensWithin, opening('/ui/groups', 'main tbody tr[data-row]'))}`)
  await page.getByText(`All ${(groups + 1).toLocaleString('en')} groups have a leader and all of their replicas.`).waitFor()
  assert.ok((await page.locator('main tbody tr').count()) < 150, 'only rows in sight are drawn')
  const frames = await isWithin(frameWithin, () =>
    longestFrame(async () => {
      for (const at of [0.3, 0.6, 1, 0]) await page.locator('main').evaluate((main, part) => main.scrollTo(0, part * main.scrollHeight), at)
      await page.getByLabel('Filter by node').fill('2')
      await page.getByText('No group has a replica on node 2.').waitFor()
      await page.getByLabel('Filter by node').fill('')
      await page.locator('main tbody tr[data-row]').first().waitFor()
    }))
  context.diagnostic(`longest frame: ${frames}`)
})

test('many groups: their state travels compressed', async () => {
  const ask = async (coding) => {
    const response = await fetch(`${node.url}/cluster/status`, { headers: { 'Accept-Encoding': coding } })
    return { coding: response.headers.get('Content-Encoding'), sent: Number(response.headers.get('Content-Length')) }
  }
  const [plain, packed] = [await ask('identity'), await ask('gzip')]
  assert.equal(packed.coding, 'gzip')
  assert.ok(packed.sent < plain.sent / 5, `${packed.sent} of ${plain.sent} bytes`)
})

test('many groups: several groups share a cell of the grid', async () => {
  await opening('/ui/groups', '.grid .cells')()
  await page.getByText(`All ${(groups + 1).toLocaleString('en')} groups have a leader`).waitFor()
  assert.ok((await page.locator('.grid .cells > i').count()) <= 120)
  await page.locator('nav li', { hasText: 'Keys' }).getByText(isSoak ? '1 M' : '20 k').first().waitFor()
})

test('many keys: are collapsed into a folder, and then loaded page by page', async (context) => {
  context.diagnostic(`opens in ${await isWithin(opensWithin, opening('/ui/keys', 'main tbody tr[data-row]'))}`)
  await row('user:').getByText('more than 10,000').waitFor()
  assert.deepEqual(await page.locator('main thead th').allInnerTexts(), ['Key', 'Keys'], 'no column is empty')
  await row('user:').getByRole('link').click()
  await row('user:0000000').waitFor()
  const frames = await isWithin(frameWithin, () =>
    longestFrame(async () => {
      await page.locator('main').evaluate((main) => main.scrollTo(0, main.scrollHeight))
      await page.getByLabel('Type a prefix').fill(keyOf(keys - 100).slice(0, -2))
      await row(keyOf(keys - 100)).waitFor()
      await page.getByLabel('Type a prefix').fill('user:')
      await row('user:0000000').waitFor()
    }))
  context.diagnostic(`longest frame: ${frames}`)
  assert.ok((await page.locator('main tbody tr').count()) < 150, 'only rows in sight are drawn')
})
