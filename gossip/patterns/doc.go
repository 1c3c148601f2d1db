// Package patterns tracks the highest-impact patterns across all regions.
//
// An agent elevates a pattern (package protocol/pattern) in a signed envelope. Once its region has committed the
// envelope, the region's leader shares it with every node ([Store.ShareResult]). A node retains it while it ranks in
// the top [Max] by impact. An agent's later pattern replaces its earlier one with the same name. One agent can hold at
// most [PerAgentMax] slots. The latest patterns from finders listed in the constitution are retained regardless of
// impact.
//
// The store is an in-memory view for users and agents; the ledgers are the source of truth. A [Fetcher] retrieves
// patterns that gossip dropped. Belief, entropy and observations are the agent's claims. The store checks the agent's
// signature, and [Registered] whether the agent is registered.
//
// Each region's leader also shares a summary, signed with the region's cosign key: the patterns that the region's
// children and agents offer, with the number of children for each, and the list from the federation's parent. Summaries
// are stored separately, so no agent can displace or forge them. They are rebroadcast, so restarted nodes receive them
// again.
package patterns
