// Package economy simulates the compute market of a region (package governance/market) for owners with demand and
// money, hour by hour. Its tests check that the market upholds its guarantees under attack, and what each attack costs
// and achieves. docs/reference/market.md summarizes the results.
//
// The owners are simplified models. They need a number of units each hour, value them differently and set prices by a
// simple rule. They do not learn, and only attackers plan. Owners that are short of credits buy some from others
// outside the market. The results show how the rules work, not what people will do.
package economy
