// Package market implements the compute market of a region: Harberger licenses with a hard limit on inequality.
// docs/reference/market.md describes the rules.
//
// A license is the right to use a number of units of a [Resource]. Its holder declares a price, pays an hourly tax of
// [TaxPercentPerHour] percent of that price, and must sell to anyone who pays the price and passes the gate. A license
// lapses [LapseMillis] after its last declaration and is revoked if its tax cannot be paid.
//
// The gate ([Market.Apply]) rejects a step that raises a resource's Gini coefficient ([Gini.OfCapacity]), leaves the
// coefficient above [GiniLimitPercent], and leaves the acquirer with more than an equal share. An owner's first unit is
// always allowed.
//
// The caller runs [Market.SettleEpoch] once per hour of log time. It collects tax, removes lapsed licenses, reclaims
// units from the largest holders until each coefficient is within its limit, and distributes the tax equally.
//
// The package guarantees:
//   - Credits are neither created nor destroyed. Initially, all credits are in the treasury.
//   - The gate's Gini coefficient is within its limit after every epoch.
//   - So is the standard coefficient of holdings, if the epoch ended with less than a tenth of the resource free.
//   - A rejected step changes nothing.
//   - The result depends only on the records, the rules and the steps, on every CPU.
//
// This package is unaware of agents, signatures, and regions. An owner that uses multiple names is treated as multiple
// holders.
//
// Records are persisted in a [Store]. A Market also keeps a sorted in-memory copy of the holders' units, which [Open]
// rebuilds, to update the Gini coefficient efficiently. Amounts are integer micro-credits, and times are log time in
// milliseconds. A Market is not safe for concurrent use.
package market
