package action

// Values of data.op in a region.voter action.
const (
	VoterAdd      = "add"
	VoterRemove   = "remove"
	VoterReplace  = "replace"
	VoterTransfer = "transfer" // transfers Raft leadership to the node, and changes no state
)

// NeedsOperatorQuorum reports whether an action requires the signatures of the region's operators_needed operators. For
// region.voter, op is the value of data.op.
func NeedsOperatorQuorum(name, op string) bool {
	return ChangesRegion(name, op) || name == AttachmentErase
}

// ChangesRegion reports whether an action changes the federation document, or a region's voters, rules or children.
// The recovery key can sign such an action. For region.voter, op is the value of data.op.
func ChangesRegion(name, op string) bool {
	onlyMovesLeader := name == RegionVoter && op == VoterTransfer
	return Of(name).ChangesRegion && !onlyMovesLeader
}
