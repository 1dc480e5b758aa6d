/** Keeps an open page current and adds copy buttons. Everything else works without it. A string survives bundlers. */
export const SCRIPT = `
const byId = (id) => document.getElementById(id)
const FOCUSABLE = 'main a, main button, main input, main [tabindex]'
let loadedAt = Date.now()
let isBusy = false

const isInUse = () => !getSelection().isCollapsed || document.activeElement.matches('input')

function replaceContent(page) {
  const identify = (element) => element.getAttribute('href') ?? element.ariaLabel ?? element.textContent
  const focused = document.activeElement.matches(FOCUSABLE) && identify(document.activeElement)
  const scrollers = () => [...document.querySelectorAll('.scroll')]
  const offsets = scrollers().map((each) => [each.scrollLeft, each.scrollTop])
  for (const field of document.querySelectorAll('input[aria-label]'))
    page.getElementsByName(field.name)[0]?.replaceWith(field)
  for (const id of ['content', 'age']) byId(id).replaceWith(page.getElementById(id))
  scrollers().forEach((each, index) => each.scrollTo(...(offsets[index] ?? [0, 0])))
  Array.from(document.querySelectorAll(FOCUSABLE))
    .find((each) => identify(each) === focused)
    ?.focus({ preventScroll: true })
  loadedAt = Date.now()
}

async function refresh() {
  if (isBusy || document.hidden) return
  isBusy = true
  try {
    const response = await fetch(location.origin + location.pathname + location.search,
      { redirect: 'error', signal: AbortSignal.timeout(10000) })
    const page = new DOMParser().parseFromString(await response.text(), 'text/html')
    const alert = page.getElementById('store-alert')
    if (alert.textContent !== byId('store-alert').textContent) byId('store-alert').replaceChildren(...alert.childNodes)
    if (!isInUse() || document.title !== page.title) replaceContent(page)
    document.body.className = page.body.className
    document.title = page.title
    byId('offline').hidden = true
  } catch {
    document.body.className = 'stale'
    document.title = 'Not updating · holdfast'
    byId('offline').hidden = false
  }
  isBusy = false
}

function showAge() {
  const age = document.querySelector('[data-age]')
  if (!age) return
  const seconds = Math.max(0, Math.floor((Number(age.dataset.age) + Date.now() - loadedAt) / 1000))
  age.textContent = seconds < 120 ? seconds + 's' : Math.floor(seconds / 60) + 'm'
}

if (document.body.dataset.refresh) {
  const address = new URL(location.href)
  address.searchParams.delete('done')
  if (address.search !== location.search) history.replaceState(null, '', address.search)
  setInterval(refresh, Number(document.body.dataset.refresh))
  document.addEventListener('visibilitychange', refresh)
}
setInterval(showAge, 1000)

if (navigator.clipboard) document.documentElement.className = 'can-copy'
document.addEventListener('click', async ({ target }) => {
  if (!target.matches('.copy')) return
  const written = navigator.clipboard.writeText(target.previousElementSibling.textContent)
  target.textContent = await written.then(() => 'Copied', () => 'Not allowed')
  setTimeout(() => { target.textContent = 'Copy' }, 1500)
})
`
