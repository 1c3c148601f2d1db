// Package market implements the compute market of a region: Harberger licenses with a hard limit on inequality.
// docs/reference/market.md describes the rules.
//
// A license is the right to use some units of a [Resource]. Its holder declares a price, pays [TaxPercentPerHour] of it
// as tax, and must sell to anyone who pays that price and passes the gate. A license lapses [LapseMillis] after the
// last declaration, and is revoked if its tax cannot be paid.
//
// The gate ([Market.Apply]) refuses a step if it raises the Gini coefficient of a resource's units ([Gini.OfCapacity]),
// the coefficient ends above [GiniLimitPercent], and the gainer ends above an equal share. A first unit always passes.
//
// Once an hour of log time, the caller runs [Market.Epoch]. It collects the tax, removes lapsed licenses, frees units
// of the largest holders until each coefficient is within its limit, and pays the tax out in equal parts.
//
// The package guarantees:
//   - Credits are neither created nor destroyed. All credits are in the treasury at first.
//   - The gate's Gini coefficient is within its limit after every epoch.
//   - A refused step changes nothing.
//   - The result depends only on the records, the rules and the steps, on every CPU.
//
// The package does not know agents, signatures or regions. An owner with many names counts as many holders.
//
// The records are behind [Store]. A Market also keeps the holders' units in memory, sorted, so that the Gini
// coefficient follows each change quickly; [Open] rebuilds them. Amounts are integers in micro-credits, times are log
// time in milliseconds. A Market is not safe for concurrent use.
package market
