// Package patterns keeps the patterns with the greatest impact from all regions.
//
// An agent elevates a pattern (package protocol/pattern) in a signed envelope. Once its region has committed the
// envelope, the region's leader shares it with every node ([Store.ShareResult]). A node keeps it while its impact is
// among the [Max] greatest. An agent's later pattern replaces its earlier one with the same name. One agent can hold at
// most [PerAgentMax] places. A finder that the constitution names keeps its latest patterns, whatever their impact.
//
// The store is a view for people and agents. It is in memory, and a [Fetcher] gets what gossip has lost; the ledgers
// are the record. Belief, entropy and observations are the agent's claims. The store checks the agent's signature, and
// [Registered] whether the agent is registered.
//
// Each region's leader also shares a summary, signed with the region's cosign key: the patterns that the region's
// children and agents offer, with the number of children for each, and the list from the federation's parent. Summaries
// are kept apart, so no agent can displace or forge them. They are repeated, so a node that restarts gets them again.
package patterns
