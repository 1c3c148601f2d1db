// Package theme has what all web pages of bizra share: the stylesheets and a chart. The node's pages, its API reference
// and the simulator's report use it. It imports only the standard library.
package theme

import _ "embed" // for the stylesheets

// The stylesheets. A page needs both, in this order.
var (
	//go:embed app.css
	app string
	//go:embed cluster.css
	cluster string
)

// CSS returns the stylesheet of every page.
func CSS() string { return app + cluster }
