// Package report holds simulation results and renders them as a table, JSON, CSV or an HTML page.
//
// Every metric in a [Report] is either measured during the run or a bound computed from the run's latencies. The
// package takes no measurements itself.
package report
