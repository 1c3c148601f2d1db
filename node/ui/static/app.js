// Every view has an address that works without this script. The script only avoids reloading: it fetches the next view, or receives changes of
// the current one, and replaces the parts that differ.
const $ = (s, r = document) => r.querySelector(s), $$ = (s, r = document) => [...r.querySelectorAll(s)]
const root = document.documentElement

// The server formats times in the time zone of this cookie.
const offset = -new Date().getTimezoneOffset()
if (+root.dataset.offset !== offset) {
  const zone = 'zone=' + Intl.DateTimeFormat().resolvedOptions().timeZone
  if (!document.cookie.split('; ').includes(zone)) {
    document.cookie = zone + '; path=/; max-age=31536000; samesite=strict'
    location.reload()
  }
}

/* ---- replace changed parts ---- */
let paused = false
// New rows must not move the text that the user is reading.
const reads = log => paused || scrollY > 300 || log.contains(document.activeElement) || !getSelection().isCollapsed
const isBegun = part => !!$('.step', part) || $$('input:not([type=hidden]), textarea', part).some(field => field.value !== field.defaultValue)
const busy = part => part.id === 'log' ? reads(part) : isBegun(part) || part.contains(document.activeElement) && document.activeElement.matches('input, textarea, .facet summary, details:not([id]) > summary, .menu a')
// Two cards can link to the same page. The focus must not move from one to the other.
const isSameLink = (a, b) => a.href === b.href && a.closest('[id]').id === b.closest('[id]').id

function show(next, live) {
  document.title = next.title
  for (const part of $$('[data-live]')) {
    const is = next.getElementById(part.id)
    for (const fold of $$('details[id]', part)) next.getElementById(fold.id)?.toggleAttribute('open', fold.open)
    if (!is || is.isEqualNode(part) || live && busy(part)) continue
    if (live && part.id === 'log') for (const row of $$('tbody tr', is)) row.classList.toggle('new', !document.getElementById(row.id))
    const scrolled = part.firstElementChild?.scrollTop
    const fold = $('details[id] > summary:focus', part)?.parentElement.id
    const link = $('a:focus', part)
    part.replaceWith(is)
    if (link) $$('a', is).find(a => isSameLink(a, link))?.focus({ preventScroll: true })
    if (fold) $(`#${CSS.escape(fold)} > summary`)?.focus({ preventScroll: true })
    if (live && scrolled) is.firstElementChild.scrollTop = scrolled
  }
  ready()
}

const parse = text => new DOMParser().parseFromString(text, 'text/html')

// posted returns the words of a search that must stay out of addresses, because logs and the browser's history keep those.
function posted() {
  const form = $('.search[method=post]')
  return form?.text.value ? new URLSearchParams(new FormData(form)) : undefined
}

/* ---- receive changes, and say when they stop ---- */
const silenceMax = 12000, retryAfter = 2000             // the server sends a beat every two seconds
let stream, timer, current = new Date()                 // when the page was last known to be current

const isOutdated = () => root.hasAttribute('data-outdated')

function showOutdated(why) {
  root.toggleAttribute('data-outdated', !!why)
  const text = why ? `This page is out of date, as of ${current.toLocaleString('sv')}. ${why} It updates itself when it can.` : ''
  if ($('#outdated').textContent !== text) Object.assign($('#outdated'), { hidden: !why, textContent: text })
}

function receive(next) {
  const { page, unavailable } = next.documentElement.dataset
  if (unavailable !== undefined && root.dataset.page !== page) return showOutdated($('h1', next).textContent)
  if (page !== root.dataset.page) return leave()
  current = new Date()
  showOutdated()
  if (!posted()) show(next, true)                        // a stream has only the address
}

// leave shows what the address has now, such as the sign-in page.
function leave() {
  if (isBegun(document) && !path) return showOutdated('Its address now leads to another page.')
  location.replace(location.href.replace(/#.*/, ''))
}

function hangUp() {
  stream?.close()
  clearTimeout(timer)
}

function listen() {
  hangUp()
  if ($('[data-posted]')) return                         // the address of a failed POST has no page
  if (document.hidden || !$('#nav')) return              // browsers limit the connections to a host
  const watch = () => {
    clearTimeout(timer)
    timer = setTimeout(() => { showOutdated('Its server is not responding.'); reconnect() }, silenceMax)
  }
  stream = new EventSource(location.href)
  stream.addEventListener('beat', () => { watch(); if (!isOutdated()) current = new Date() })
  stream.onmessage = e => { watch(); receive(parse(e.data)) }
  stream.onerror = reconnect
  watch()
}

// A stream doesn't say why it has ended, so reconnect asks for the page itself.
async function reconnect() {
  hangUp()
  const address = location.href
  try {
    const response = await fetch(address, { headers: { Accept: 'text/html' }, signal: AbortSignal.timeout(silenceMax) })
    const next = parse(await response.text())
    if (response.status >= 500 && !$('#nav', next)) throw new Error('a proxy has responded')
    if (address !== location.href) return                // the new view has its own stream
    receive(next)
    timer = setTimeout(listen, retryAfter)
  } catch {
    showOutdated('Its server is not responding.')
    timer = setTimeout(reconnect, retryAfter)
  }
}
document.addEventListener('visibilitychange', () => isOutdated() && !document.hidden ? reconnect() : listen())
addEventListener('pagehide', hangUp)
listen()

/* ---- follow links within a log without reloading: data-path is its address, and that of a row's drawer is one level below ---- */
const path = $('#log')?.dataset.path
const inDrawer = a => a.pathname.replace(/\/[^/]+$/, '') === path
let going
async function go(address, how) {
  going?.abort()
  going = new AbortController()
  try {
    const body = posted()
    const response = await fetch(address, { signal: going.signal, method: body ? 'POST' : 'GET', body })
    const next = parse(await response.text())
    if (response.status === 400 && document.activeElement === search?.text) return showInvalid($('.say p', next).textContent)
    if ($('#log', next)?.dataset.path !== path) return location.assign(address)
    if (how) history[how](null, '', response.url)
    if (how !== 'replaceState' && search?.method === 'get') search.text.value = $('.search', next).text.value
    show(next)
    listen()
    return true
  } catch (e) {
    if (e.name !== 'AbortError') location.assign(address)
  }
}
addEventListener('popstate', () => path && go(location.href))

let from                                                // ID of the row that gets the focus when the drawer is closed
async function close() {
  const id = $('.call [data-close]') && location.pathname.split('/').pop()
  if (!id) return
  await go($('.call [data-close]').href, 'pushState')
  $(`#row-${CSS.escape(from ?? id)} .cmd a`)?.focus({ preventScroll: true })
}

document.addEventListener('click', async e => {
  for (const d of $$('.facet[open]')) if (!d.contains(e.target)) d.open = false
  const copy = e.target.closest('[data-copy]')
  if (copy) return copied(copy)
  const a = e.target.closest('a')
  if (!a || a.origin !== location.origin || a.pathname !== path && !inDrawer(a) || a.hash || a.closest('nav') || e.ctrlKey || e.metaKey || e.shiftKey || e.altKey) return
  e.preventDefault()
  if (a.matches('[data-close]')) return close()
  const row = a.closest('.log tbody tr')
  if (row) from = row.id.slice(4)
  const turnsPage = a.closest('.foot')
  if (!await go(a.href, 'pushState')) return
  if (inDrawer(a)) $('.call')?.focus({ preventScroll: true })
  if (turnsPage) scrollTo(0, 0)
})

async function copied(button) {
  const text = document.getElementById(button.dataset.copy)
  try { await navigator.clipboard.writeText(text.textContent) } catch {      // the clipboard API needs HTTPS
    return getSelection().selectAllChildren(text)
  }
  const was = [...button.childNodes]
  button.textContent = 'Copied'
  setTimeout(() => button.replaceChildren(...was), 1500)
}

/* ---- search while typing ---- */
const search = path && $('.search')

// A half-typed filter is invalid, and the error page would take the search box away.
function showInvalid(reason) {
  search.text.setCustomValidity(reason)
  search.text.reportValidity()
}

let typing
search?.addEventListener('input', () => {
  going?.abort()                                        // its response would be about the old text
  search.text.setCustomValidity('')
  clearTimeout(typing)
  typing = setTimeout(() => go(search.method === 'post' ? path : path + '?' + new URLSearchParams([...new FormData(search)].filter(([, v]) => v)), 'replaceState'), 250)
})
search?.addEventListener('submit', e => { e.preventDefault(); search.dispatchEvent(new Event('input')) })

const live = $('.live')
if (live) live.hidden = false
live?.addEventListener('click', () => {
  paused = !paused
  live.setAttribute('aria-pressed', !paused)
})

/* ---- keys ---- */
document.addEventListener('keydown', e => {
  if (e.key === 'Escape') {
    const menu = $('.facet[open]')
    if (menu) { menu.open = false; $('summary', menu).focus() } else close()
  }
  if (e.target.matches('input, textarea') || e.ctrlKey || e.metaKey || e.altKey) return
  if (e.key === '/' && search) { e.preventDefault(); search.text.focus() }
  const row = document.activeElement.closest?.('.log tbody tr'), step = { ArrowDown: 1, ArrowUp: -1 }[e.key]
  if (!row || !step) return
  e.preventDefault()
  const links = $$('.log tbody .cmd a')
  links[links.indexOf($('.cmd a', row)) + step]?.focus()
})

// ready prepares new parts of the page.
function ready() {
  for (const field of $$('[autofocus]')) if (document.activeElement === document.body) field.focus()
}
