// Drives the pages as a person does. The Go tests start it with a task and its parameters in JSON, and fail if it fails.
import { spawnSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import axe from 'axe-core'
import puppeteer from 'puppeteer-core'

const task = JSON.parse(process.argv[2])
const faults = []
const check = (is, what) => { if (!is) faults.push(what) }

const browser = await puppeteer.launch({ executablePath: task.chromium, acceptInsecureCerts: !!task.hasTestCertificate, args: ['--no-sandbox', '--hide-scrollbars', '--force-color-profile=srgb'] })
const looks = { light: [1280, 800, 'light'], dark: [1280, 800, 'dark'], phone: [390, 780, 'light'] }

// Only the half-typed filter may get the status 400, unless the node is killed.
const isExpected = m => task.hasOutage || /status of (403|404|422)/.test(m.text()) || /status of 400/.test(m.text()) && m.location().url.includes('=verdict')

async function open(address, look = 'light') {
  const page = await browser.newPage()
  page.setDefaultTimeout(60000)
  page.on('pageerror', e => faults.push(`the script fails: ${e.message}`))
  page.on('console', m => { if (m.type() === 'error' && !isExpected(m)) faults.push(`the browser complains about ${page.url()}: ${m.text()}`) }) // also of the CSP
  await dress(page, look)
  await page.goto(address)
  return page
}

async function dress(page, look) {
  const [width, height, scheme] = looks[look]
  await page.setViewport({ width, height, isMobile: width < 500, hasTouch: width < 500 })
  await page.emulateMediaFeatures([{ name: 'prefers-color-scheme', value: scheme }, { name: 'prefers-reduced-motion', value: 'reduce' }])
}

// accessible runs axe-core on a page in every color scheme and size, and checks its width and its background.
async function accessible(page, name) {
  for (const look in looks) {
    await dress(page, look)
    await page.evaluate(axe.source)
    const found = await page.evaluate(() => window.axe.run(document, { resultTypes: ['violations'] }))
    for (const v of found.violations) if (v.impact === 'serious' || v.impact === 'critical') faults.push(`${name}, ${look}: ${v.help}: ${v.nodes[0].html.slice(0, 200)}`)
    // A phone widens innerWidth to fit the page, so the limit is the width of the look.
    const [width, background] = await page.evaluate(() => [document.documentElement.scrollWidth, getComputedStyle(document.body).backgroundColor])
    check(width <= looks[look][0], `${name}, ${look}: the page is ${width} pixels wide`)
    const cut = await page.$$eval('.log :is(th, td.time, td.verdict, td.ended, td.final, .fx > *)', cells => cells.find(c => c.scrollWidth > c.clientWidth + 1 && c.clientWidth > 1)?.textContent)
    check(!cut, `${name}, ${look}: the log cuts off "${cut}"`)
    check(background.match(/\d+/)[0] < 128 === (look === 'dark'), `${name}, ${look}: the background is ${background}`)
  }
  await dress(page, 'light')
}

// tabs presses the Tab key through the beginning of a page's content. The focus must move on, and be visible.
async function tabs(page, name) {
  if (await page.$('.skip')) {
    await page.focus('.skip')
    await page.keyboard.press('Enter')
  }
  let stops = 0
  for (; stops < 15; stops++) {
    await page.keyboard.press('Tab')
    const at = await page.evaluate(() => {
      const e = document.activeElement, marks = e => e && getComputedStyle(e).outlineStyle !== 'none'
      return e !== document.body && { html: e.outerHTML.slice(0, 200), visible: e.getBoundingClientRect().width > 0 && (marks(e) || marks(e.closest('tr')) || getComputedStyle(e).boxShadow !== 'none') }
    })
    if (!at) break
    check(at.visible, `${name}: the focus is invisible on ${at.html}`)
  }
  check(stops > 0, `${name}: the Tab key reaches nothing`)
}

const pictureBytesMax = 128 << 10

// picture takes a screenshot for the docs. It saves it only if BIZRA_SCREENSHOTS names a folder.
async function picture(page, name) {
  const image = await page.screenshot({ type: 'webp', quality: 70 })
  check(image.length <= pictureBytesMax, `the screenshot ${name} has ${image.length} bytes, want at most ${pictureBytesMax}`)
  if (process.env.BIZRA_SCREENSHOTS) writeFileSync(`${process.env.BIZRA_SCREENSHOTS}/${name}.webp`, image)
}

// live asks the Go test to do something, and waits until the page shows the result without loading again.
async function live(page, cue, result) {
  await page.evaluate(() => { window.stayed = true })
  console.log(cue)
  await result()
  check(await page.evaluate(() => window.stayed), `${cue}: the page was loaded again`)
}

const text = (page, selector) => page.$eval(selector, e => e.textContent.replace(/\s+/g, ' ').trim())
const until = (page, selector, words) => page.waitForFunction((s, w) => [...document.querySelectorAll(s)].some(e => e.textContent.includes(w)), {}, selector, words)

// files chooses sound and forged bundles of the shared vectors, and their document, on the page that verifies them.
async function files(page) {
  const { cases, documents } = JSON.parse(readFileSync('../testdata/vectors/bundles.json', 'utf8')), vector = name => cases.find(c => c.name === name)
  const choose = async (field, content) => {
    const file = `${task.env.HOME}/${field}-${Date.now()}.json`
    writeFileSync(file, content)
    await (await page.$(`#${field}-file`)).uploadFile(file)
  }
  await page.goto(new URL('/verify', page.url()).href)
  await choose('bundle', vector('a state and a text').bundle)
  await until(page, '#verdict .stop', 'signed under a different federation document')
  await choose('document', documents[vector('a state and a text').document])
  for (const words of ['Valid: entry', 'Ada asked for it', 'cosigned by b, c']) await until(page, '#verdict', words)
  check(await page.$eval('#from-server', e => e.hidden), 'the page says that a chosen document is from the server')
  await choose('bundle', vector('a changed outcome').bundle)
  await until(page, '#verdict .stop', 'the path does not lead')
  check(!/Valid|Ada/.test(await text(page, '#verdict')), 'a forged bundle is shown as valid')
  await accessible(page, 'a forged bundle')

  // The file changes, and keeps its name.
  await choose('document', documents[vector('a state and a text').document])
  for (const [name, words] of [['a state and a text', 'Valid: entry'], ['a changed outcome', 'Not valid']]) {
    writeFileSync(`${task.env.HOME}/bundle.json`, vector(name).bundle)
    const [chooser] = await Promise.all([page.waitForFileChooser(), page.click('#bundle-file')])
    await chooser.accept([`${task.env.HOME}/bundle.json`])
    await until(page, '#verdict h2', words)
  }
  await choose('bundle', vector('a call that waits').bundle)
  await choose('document', documents[vector('a call that waits').document])
  await until(page, '#verdict .stop', 'a call that was held, NOT allowed')
  await choose('bundle', vector('three levels').bundle)
  await choose('document', documents[vector('three levels').document])
  await until(page, '#verdict .stop', 'below the trusted federation')
  const expectLedger = path => page.$eval('#expected-ledger', (field, value) => {
    field.value = value
    field.dispatchEvent(new Event('change'))
  }, path)
  await expectLedger(vector('three levels').ledger)
  for (const words of ['of test/a > europe > europe/a > acme > acme/a records', 'never rewritten', 'quorum of its parent europe']) await until(page, '#verdict', words)
  await choose('document', documents[vector('three levels, with the document of the leaf').document])
  await expectLedger('')
  await until(page, '#verdict', '2 (not verified)')
}

// approveOnce approves the first call that waits, after a wrong passphrase.
async function approveOnce(page) {
  for (const passphrase of ['wrong words', task.passphrase]) {
    if (!await page.$('.step')) await Promise.all([page.waitForNavigation(), page.click('.decide a[href$="step=once"]')])
    await page.type('[name=passphrase]', passphrase)
    await Promise.all([page.waitForNavigation(), page.click('.step button')])
    if (passphrase !== task.passphrase) await until(page, '[role=alert]', 'Incorrect passphrase')
  }
  await until(page, 'h2', 'Approved but not yet run')
}

// overlaps returns the text of a name or a value that is printed over another, or outside its card.
const overlaps = page => page.$$eval('.ask', cards => cards.flatMap(card => {
  const edge = card.querySelector('.what').getBoundingClientRect().right
  const boxes = [...card.querySelectorAll('dt, dd, h2 code')].map(e => {
    const text = new Range()
    text.selectNodeContents(e)
    return { text: e.textContent, box: text.getBoundingClientRect() }
  })
  const meet = (a, b) => a.left < b.right - 1 && b.left < a.right - 1 && a.top < b.bottom - 1 && b.top < a.bottom - 1
  return boxes.filter(a => a.box.right > edge || boxes.some(b => a !== b && meet(a.box, b.box))).map(a => a.text)
}))

// leftToRight returns some words of an element in the order in which they are printed.
const leftToRight = (page, selector, words) => page.$eval(selector, (element, words) => {
  const nodes = document.createTreeWalker(element, NodeFilter.SHOW_TEXT), found = []
  while (nodes.nextNode()) {
    for (const word of words.filter(w => nodes.currentNode.data.includes(w))) {
      const range = new Range(), at = nodes.currentNode.data.indexOf(word)
      range.setStart(nodes.currentNode, at)
      range.setEnd(nodes.currentNode, at + word.length)
      found.push([range.getBoundingClientRect().left, word])
    }
  }
  return found.sort((a, b) => a[0] - b[0]).map(([, word]) => word).join()
}, words)

const follow = (page, selector) => Promise.all([page.waitForNavigation(), page.locator(selector).click()])
const countLines = output => output.split('\n').filter(line => line.includes('"verdict"')).length

const tasks = {
  // An approver reads odd arguments, and finds one refund behind a flood.
  async inbox() {
    const page = await open(task.address)
    const visit = path => page.goto(new URL(path, task.address).href)

    await visit('/approvals?text=payment_intent')
    for (const look in looks) {
      await dress(page, look)
      check((await overlaps(page)).length === 0, `${look}: the card prints over ${await overlaps(page)}`)
    }
    await accessible(page, 'a long refund')
    check((await text(page, '.ask h2')).startsWith('refund total_amount_in_cents=9000000'), 'the amount is not first')
    for (const words of ['"José Müller"', '山田']) await until(page, '.ask', words)
    check(/Ann Lee.{1,3}034f/i.test(await text(page, '.ask')), 'the card hides a character')

    await visit('/approvals?text=9123')
    check(await leftToRight(page, '.ask h2', ['=10', '=9123']) === '=10,=9123', 'the card reorders amounts')
    await visit('/calls?text=9123')
    check(await leftToRight(page, '.log .cmd code', ['=10', '=9123']) === '=10,=9123', 'the log reorders amounts')

    await visit('/approvals')
    await until(page, 'h1', `${task.pending} calls are pending`)
    const ids = new Set()
    for (let more = true; more;) {
      for (const id of await page.$$eval('.ask', cards => cards.map(card => card.id))) ids.add(id)
      more = await page.$eval('.pages', foot => foot.textContent.includes('Next'))
      if (more) await follow(page, '.pages a:last-child')
    }
    check(ids.size === task.pending, `the pages have ${ids.size} of ${task.pending} calls`)

    // Another call arrives after the reason was typed.
    await visit('/approvals?text=9123')
    await follow(page, 'a[href*="step=deny"]')
    await page.type('[name=reason]', 'wrong account')
    await page.keyboard.press('Tab')
    await live(page, 'hold another', () => until(page, '.nav .count', `${task.pending + 1}`))
    check(await page.$eval('[name=reason]', field => field.value) === 'wrong account', 'an update has erased the reason')
    await follow(page, '.step button')
    check(/^Denied: request .*9123/.test(await text(page, '.confirmed')), 'no confirmation names the denied call')
    check(page.url().includes('text=9123'), 'the decision has lost the search')

    // Each number is the length of its list.
    for (const path of ['/calls', '/calls?since=2m', '/calls?since=1h&until=30m', '/calls?verdict=denied,held', '/governance']) {
      await visit(path)
      const links = await page.$$eval('h1 a[href^="/calls"], td.r a', all => all.map(a => [a.href, a.textContent.match(/\b\d+\b/)?.[0]]))
      if (path.includes('?')) links.push([page.url(), (await text(page, 'h1')).match(/made (\d+)/)?.[1] ?? '0'])
      for (const [address, number] of links.filter(([, number]) => number)) {
        await page.goto(address)
        const command = (await text(page, '.cli')).replace(/-n \d+/, '-n 0')
        const listed = countLines(run(`TZ=Pacific/Kiritimati ${command} --json`))
        check(listed === +number, `${path} says ${number}, and \`${command}\` lists ${listed}`)
      }
    }

    // A filter that was typed goes with its text.
    await visit('/calls')
    await page.type('.search input', 'rule:none')
    await until(page, '.none', 'Nothing matches')
    await page.$eval('.search input', field => field.select())
    await page.keyboard.type('9123')
    await until(page, '.log code', '9123')
  },

  // A page outlives its node, and then its sign-in.
  async outage() {
    const page = await open(task.address + '/network')
    const signIn = async () => {
      await page.locator('[name=token]').fill(task.token)
      await follow(page, 'form button')
      await until(page, 'h1', 'healthy')
    }
    const saysHealthy = () => page.$eval('h1', h1 => h1.checkVisibility() && h1.textContent.includes('healthy'))
    await signIn()

    await live(page, 'freeze', () => page.waitForSelector('#outdated', { visible: true }))
    check(!await saysHealthy(), 'the page of a frozen node says that it is healthy')
    await live(page, 'thaw', () => page.waitForSelector('#outdated', { hidden: true }))

    await live(page, 'kill', () => page.waitForSelector('#outdated', { visible: true }))
    check(!await saysHealthy(), 'the page of a dead node says that it is healthy')
    console.log('start')
    await page.waitForSelector('[name=token]') // the node has a new key for cookies
    await signIn()

    // Only the server can end the stream of this window, which stays in front.
    const cookie = (await browser.cookies()).map(c => `${c.name}=${c.value}`).join('; ')
    await fetch(task.address + '/logout', { method: 'POST', headers: { cookie }, redirect: 'manual' })
    await page.waitForSelector('[name=token]')
  },

  // An approver's own page outlives the region's node.
  async orphan() {
    const page = await open(task.address)
    await page.goto(new URL('/approvals', task.address).href)
    await until(page, '.ask', 'amount=900')
    await live(page, 'kill', () => page.waitForSelector('#outdated', { visible: true, timeout: 15000 }))
  },

  // A reader signs in at the company's provider, and signs out.
  async provider() {
    const page = await open(task.address + '/network')
    await follow(page, 'a[href^="/login/provider"]')
    await page.locator('[name=username]').fill(task.user)
    await page.locator('[name=password]').fill(task.password)
    await follow(page, 'button[type=submit]')
    await until(page, 'h1', 'healthy')
    check(page.url() === task.address + '/network', `the sign-in ends at ${page.url()}`)

    await follow(page, 'form[action="/logout"] button')
    await page.goto(task.address + '/network')
    check(await page.$('[name=token]'), 'the page is still shown after signing out')
  },

  // Somebody in finance reads a refund of a container, and signs it.
  async approver() {
    const page = await open(task.address)
    for (const words of ['support-bot (owner shop)', 'amount=900', 'A-1042', 'team finance']) await until(page, '.ask', words)
    check(await text(page, '.nav a[href="/approvals"] .count') === '1 pending', 'the badge does not count the call')
    check(!await page.$('a[href$="step=for"]'), 'the page offers to approve a call of a team for an hour')
    await accessible(page, 'a refund')
    await picture(page, 'refund')

    await Promise.all([page.waitForNavigation(), page.locator('a[href$="step=deny"]').click()])
    await accessible(page, 'a rejection')
    await Promise.all([page.waitForNavigation(), page.locator('.step a').click()])
    await approveOnce(page)
  },

  // A developer looks for what was denied, walks through a session and approves a call.
  async workstation() {
    const page = await open(task.address)
    await page.waitForSelector('.log tbody tr')
    await accessible(page, 'calls')

    await page.click('.facet:has(a[href*="verdict=denied"]) summary')
    await page.click('.facet[open] a[href*="verdict=denied"]')
    await page.waitForFunction(() => location.search === '?verdict=denied' && !document.querySelector('.is-allowed'))
    check((await page.$$('.is-denied')).length === task.denied, `the filter does not show ${task.denied} denied calls`)
    const command = await text(page, '.cli')
    const shown = await page.$$eval('.log tbody tr', rows => rows.map(r => r.id.slice(4)).reverse().join())
    const log = JSON.parse('[' + run(`${command} --json`).trim().replaceAll('\n', ',') + ']').map(c => c.id).join()
    check(shown === log, `the page shows ${shown}, and \`${command}\` ${log}`)

    await page.keyboard.press('/')
    await page.keyboard.type('no such words')
    await until(page, '.none', 'Nothing matches')
    await page.goto(new URL('/calls', page.url()).href)

    // The user pauses in the middle of a filter.
    await page.keyboard.press('/')
    await page.keyboard.type('verdict:de')
    await page.waitForSelector('.search input:invalid:focus')
    await page.keyboard.type('nied')
    await page.waitForFunction(() => location.search.includes('denied') && !document.querySelector('.is-allowed'))
    await page.goto(new URL('/calls', page.url()).href)

    // With the keyboard only.
    await page.focus('.log tbody tr .cmd a')
    await page.keyboard.press('ArrowDown')
    await page.keyboard.press('Enter')
    await page.waitForSelector('.call .graph [aria-current]')
    const first = page.url()
    await accessible(page, 'a call')
    await page.locator('#around summary').click()
    await page.click('.call .graph li a')
    await page.waitForFunction(was => location.href !== was, {}, first)
    await page.waitForSelector('.call .graph [aria-current]')
    await page.goBack()
    await page.waitForFunction(was => location.href === was, {}, first)
    await page.keyboard.press('Escape')
    await page.waitForFunction(() => !document.querySelector('.call') && document.activeElement.closest('.log tr'))

    // A new call appears by itself once nobody reads the log.
    await page.evaluate(() => document.activeElement.blur())
    run(task.call)
    await until(page, '.log code', 'make live')

    await page.click('.nav a[href="/approvals"]')
    await page.waitForSelector('.ask')
    await accessible(page, 'approvals')
    await approveOnce(page)
    await page.goto(new URL('/governance', page.url()).href)
    await accessible(page, 'governance')

    // The browser checks an entry and a session of this region.
    await page.goto(new URL('/sessions', page.url()).href)
    const session = await page.$eval('a[href^="/sessions/"]', a => a.pathname)
    for (const [path, proved] of [['/ledger/2', 'Valid: entry 2 of region'], [session, 'no later entry']]) {
      await page.goto(new URL(path, page.url()).href)
      await Promise.all([page.waitForNavigation(), page.locator('a[href^="/verify?"]').click()]) // it appears with the certificate
      await until(page, '#verdict', proved)
      await until(page, '#verdict', 'No other region')
    }
    check(!await page.$eval('#bundle-file', field => field.checkVisibility()), 'the page for a linked bundle shows the form')
    await accessible(page, 'a valid bundle')
    await files(page)

    // Nobody else can use the address.
    const other = await browser.createBrowserContext()
    const stranger = await other.newPage()
    check((await stranger.goto(task.address)).status() === 403, 'the address works twice')
  },

  // A newcomer opens the start page of `bizra dev`, and selects the approved refund.
  async dev() {
    const page = await open(task.address)
    await until(page, '.nav [aria-current]', 'Calls')
    await until(page, '.log code', 'git push origin fix-cart')
    check(!(await text(page, '.log')).includes('Read the changelog'), 'the log shows the description of a call')

    await until(page, '.log tr.is-allowed', 'Approved by')
    await page.locator('.log tr.is-allowed .cmd a').click()
    for (const words of ['refund amount=900', 'signed by ada', 'of 4 regions', 'done']) await until(page, '.call', words)
    await page.setViewport({ width: 1280, height: 620 })
    await picture(page, 'ledger')
  },

  // A newcomer follows the README: the open port has no Approve button, and says that `bizra ui` has one.
  async newcomer() {
    const page = await open(task.openPort + '/approvals')
    await until(page, '.decide', 'To get the Approve button, run bizra ui')
    check(!await page.$('.decide .button'), 'the open port offers a decision')
    await accessible(page, 'approvals on the open port')

    await page.goto(task.address)
    await until(page, '.log tr.is-held', 'refund amount=900')
    await Promise.all([page.waitForNavigation(), page.click('.nav a[href="/approvals"]')])
    check(await text(page, '.ask h2') === 'refund amount=900', 'the title of the card is not the call')
    check((await text(page, '.ask .what')).match(/\b900\b/g).length === 1, 'the card repeats the amount')
    await Promise.all([page.waitForNavigation(), page.click('.decide a[href$="step=once"]')])

    // The open port refuses the very form that `bizra ui` accepts.
    const [path, form] = await page.$eval('.decide', f => [new URL(f.action).pathname, [...new FormData(f)]])
    const { status } = await fetch(task.openPort + path, { method: 'POST', body: new URLSearchParams(form) })
    check(status === 405, `the open port responds to a decision with status ${status}`)
    const [decided] = await Promise.all([page.waitForNavigation(), page.click('.step button')])
    check((await decided.text()).includes('No pending approvals.'), 'the page after the decision shows the call as pending')
    await until(page, 'h2', 'Approved but not yet run')

    // The keyboard reaches the pages under More, from the last tab.
    for (const look of ['light', 'phone']) {
      await dress(page, look)
      await page.focus('.nav > a:last-of-type')
      for (const key of ['Tab', 'Enter', 'Tab']) await page.keyboard.press(key)
      await Promise.all([page.waitForNavigation(), page.keyboard.press('Enter')])
      check(page.url().endsWith('/verify'), `${look}: the first page under More is ${page.url()}`)
      const tabs = await page.$$eval('.nav > *', all => all.map(tab => tab.getBoundingClientRect().toJSON()))
      check(tabs.every(tab => tab.top === tabs[0].top && tab.right <= looks[look][0]), `${look}: the tabs are not in one row`)
    }
  },

  // An operator watches a federation at work.
  async federation() {
    let address = Object.values(task.voters)[0]
    const page = await open(address + '/ledger')
    await until(page, '.log', 'Merge')

    const denied = '.log tr.is-denied'
    check(!(await text(page, '.log')).includes('sed -i'), 'the ledger shows a proof before it was submitted')
    await live(page, 'submit run_shell_command', () => until(page, denied, 'sed -i'))
    const row = await page.$$eval(denied, rows => rows.find(r => r.textContent.includes('sed -i')).id)
    await page.locator(`#${row} .cmd a`).click()
    await until(page, '.call h2', 'Denied')
    await page.locator('#checks summary').click()
    await until(page, '.call .gates li.stop', 'declared no change')
    await until(page, '.call', 'by the leader')

    // The panel is updated although its open fold has the focus.
    await page.$eval('.call .proof', proof => proof.replaceChildren())
    await until(page, '.call .proof', 'of 4 regions: eu')
    check(await page.$('#checks[open] > summary:focus'), 'an update has closed the fold, or taken its focus')
    const entry = new URL(page.url()).pathname
    await page.keyboard.press('Escape')
    await page.waitForSelector('.call', { hidden: true })

    // A link keeps the focus when an update replaces it. The attribute makes the next update do so.
    await page.goto(address + '/calls')
    await page.$eval('#say a', link => { link.dataset.old = ''; link.focus() })
    await page.evaluate(() => document.dispatchEvent(new Event('visibilitychange'))) // a new stream sends an update
    await page.waitForSelector('#say a[data-old]', { hidden: true })
    check(await page.$('#say a:focus'), 'an update has taken the focus from a link')

    // The skip link changes the address, so the page fetches itself again. The user may have reached a link by then.
    await page.$eval('#say a', link => { document.querySelector('.skip').click(); link.dataset.old = ''; link.focus() })
    await page.waitForSelector('#say a[data-old]', { hidden: true })
    check(await page.$('#say a:focus'), 'the fetch after the skip link has taken the focus from a link')

    // Two cards link to the same rule, and the second one has the focus.
    const focusedCard = await page.$eval('#say', part => {
      const next = document.cloneNode(true)
      const cards = '<p id="first"><a href="/governance">rule</a></p><p id="second"><a href="/governance">rule</a></p>'
      part.innerHTML = cards
      next.getElementById('say').innerHTML = cards + 'changed'
      part.querySelector('#second a').focus()
      window.show(next, true)
      return document.activeElement.parentElement.id
    })
    check(focusedCard === 'second', `an update has moved the focus from the second card to "${focusedCard}"`)

    await page.goto(address + '/network')
    await until(page, 'h1', 'Everything is healthy')
    check(!await page.$('#node-eu-reader'), 'the network has a read replica before it joined')
    await live(page, 'join eu-reader', () => until(page, '#node-eu-reader', 'Read replica'))

    await page.goto(address + '/sessions')
    const session = await page.$eval('a[href^="/sessions/builder-"]', a => a.pathname)
    for (const path of ['/calls', '/ledger', entry, '/sessions', session, '/market', '/agents', '/models', '/memory', '/governance', '/verify', '/network', '/docs']) {
      check((await page.goto(address + path)).ok(), `${path} is not served`)
      await accessible(page, path)
      await tabs(page, path)
    }
    await page.goto(address + '/network')

    const leader = but => page.waitForFunction((voters, but) => voters.find(v => v !== but && /Leader/.test(document.getElementById('node-' + v)?.textContent)),
      {}, Object.keys(task.voters), but).then(name => name.jsonValue())
    const was = await leader()
    address = Object.entries(task.voters).find(([name]) => name !== was)[1]
    await page.goto(address + '/network')
    await live(page, `kill ${was}`, async () => {
      await page.waitForSelector('.count.stop')
      await until(page, '.todo .stop + div', `${was} is not responding`)
      await until(page, 'h1', 'Needs attention now')
      await leader(was)
    })
    check(!(await text(page, `#node-${was}`)).includes('Leader'), `${was} is dead, and still shown as the leader`)
    await accessible(page, '/network after a crash')
  },

  // The simulator's report is one file.
  async report() {
    const page = await open('about:blank')
    page.on('request', r => check(r.url() === task.address || r.url().startsWith('data:'), `the report loads ${r.url()}`))
    await page.goto(task.address)
    await accessible(page, 'the report')
    await tabs(page, 'the report')
  },

  async screenshots() {
    for (const [name, path, look] of task.pictures) {
      const page = await open(task.address + path, look)
      await new Promise(done => setTimeout(done, 300))
      await picture(page, name)
      await page.close()
    }
  }
}

// run runs a command line of the test's user.
function run(line) {
  const done = spawnSync('sh', ['-c', line], { env: task.env, cwd: task.env.HOME, encoding: 'utf8' })
  check(done.status === 0, `${line}: exit ${done.status}: ${done.stderr}`)
  return done.stdout
}

try {
  await tasks[task.task]()
} catch (e) {
  faults.push(e.stack)
}
await browser.close()
for (const f of faults) console.error(f)
process.exitCode = faults.length ? 1 : 0
