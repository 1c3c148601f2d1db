// Package market implements the compute market of a region: Harberger licenses with a floor for every holder.
// docs/reference/market.md describes the rules.
//
// A license is the right to use a number of units of a [Resource]. Its holder declares a price, pays an hourly tax of
// [TaxPercentPerHour] percent of that price, and must sell to anyone who pays the price. A license lapses [LapseMillis]
// after its last declaration and is revoked if its tax cannot be paid.
//
// The floor is 65% of an equal share ([Shares.Floor]). Nobody can buy an owner below it. If no unit is free, an owner
// with less may recall units, up to one floor a day: it buys them from a holder with more than an equal share, and pays
// at most the region's price.
//
// The caller runs [Market.SettleEpoch] once per hour of log time. It collects tax, removes lapsed licenses, and
// distributes the tax equally.
//
// The package guarantees:
//   - Credits are neither created nor destroyed. Initially, all credits are in the treasury.
//   - The Gini coefficient is at most [GiniLimitPercent] whenever every holder has the floor.
//   - An owner that renews its licenses and pays their tax loses units only by a sale, at its own price
//     or the region's.
//   - A rejected step changes nothing.
//   - The result depends only on the records, the rules and the steps, on every CPU.
//
// This package is unaware of agents, signatures, and regions. An owner that uses multiple names is treated as multiple
// holders.
//
// Records are persisted in a [Store]. Amounts are integer micro-credits, and times are log time in milliseconds. A
// Market is not safe for concurrent use.
package market
