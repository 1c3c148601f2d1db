// Opens the route or the type that the address names. Newer browsers do that without a script.
function reveal() {
  const target = document.getElementById(location.hash.slice(1)), folded = target?.closest('details:not([open])')
  if (!folded) return
  folded.open = true
  target.scrollIntoView()
}
addEventListener('hashchange', reveal)
reveal()
