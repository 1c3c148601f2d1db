// Package report holds the results of a simulation and writes them as a table, JSON, CSV or an HTML page.
//
// Every figure in a [Report] was measured in its run, or is a limit computed from the run's latencies. The package
// itself measures nothing.
package report
