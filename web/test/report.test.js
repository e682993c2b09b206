// SPDX-License-Identifier: Apache-2.0
// Tests the page of `quorate bench --report`, with the results of the example in the documentation.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { after, before, test } from 'node:test'
import { startBrowser } from './cluster.js'

const read = (path) => readFileSync(new URL(`../../${path}`, import.meta.url), 'utf8')
const example = () => JSON.parse(/id="results">(.*?)<\/script>/.exec(read('docs/reports/gen/bench-example.html'))[1])

let browser
before(async () => (browser = await startBrowser()))
after(() => browser?.close())

/** Returns the text of the page and the titles of its plots. It must have no errors, and load nothing. */
async function render(results) {
  const page = await browser.newPage({ viewport: { width: 390, height: 800 } })
  const problems = []
  page.on('pageerror', (error) => problems.push(error.message))
  page.on('request', (request) => problems.push(request.url()))
  await page.setContent(read('bench/measure/gen/report.html').replace('<!-- results -->', () => JSON.stringify(results)), { timeout: 0 })
  assert.deepEqual(problems, [])
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 390)
  return { text: await page.locator('main').innerText(), plots: await page.locator('figure:has(canvas) figcaption').allInnerTexts() }
}

test('the report has five plots for a load, and the published figures', async () => {
  // The example has a fixed rate, so it has no comparison.
  const results = example()
  assert.match((await render(results)).text, /To compare it with the published figures, run it .* without --rate/)
  Object.assign(results.runs[0].loads[0].published, { is_same_load: true, rows: [{ operation: '', field: 'per_second', published: 6500, measured: 2000 }] })
  const { text, plots } = await render(results)
  assert.equal(plots.length, 5)
  assert.match(text, /All checks passed[^]*election[^]*Compared with the MESI report[^]*6,500/)
  assert.doesNotMatch(text, /undefined|NaN/)
})

test('the report compares cluster sizes, and shows a failed check first', async () => {
  const results = example()
  const smaller = structuredClone(results.runs[0])
  smaller.cluster.nodes.length = 1
  Object.assign(smaller.loads[0], { operations: [], nodes: [], checks: [{ text: '2 of 9 messages were lost', passed: false }] })
  const { text, plots } = await render({ ...results, passed: false, runs: [smaller, ...results.runs] })
  assert.equal(plots[0], 'Queues: delivered messages per second, by cluster size')
  assert.match(text, /A check failed[^]*Failed: 2 of 9 messages were lost/)
})
