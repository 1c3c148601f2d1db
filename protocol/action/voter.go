package action

// Values of data.op of region.voter.
const (
	VoterAdd      = "add"
	VoterRemove   = "remove"
	VoterReplace  = "replace"
	VoterTransfer = "transfer" // transfers Raft leadership to the node, and changes no state
)

// ChangesRegion reports whether an action changes the federation document, or a region's voters, rules or children.
// Such actions may need the signatures of several operators. op is data.op of region.voter.
func ChangesRegion(name, op string) bool {
	onlyMovesLeader := name == RegionVoter && op == VoterTransfer
	return Of(name).ChangesRegion && !onlyMovesLeader
}
