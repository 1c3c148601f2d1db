// Package theme provides the stylesheets and chart shared by the node's web UI, its API reference and the simulator
// report. It imports only the standard library.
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
