package action

// Values of data.op in a region.voter action.
const (
	VoterAdd      = "add"
	VoterRemove   = "remove"
	VoterReplace  = "replace"
	VoterTransfer = "transfer" // transfers Raft leadership to the node, and changes no state
)

// NeedsOperatorQuorum reports whether an action must be signed by as many of the region's operators as the federation
// document requires (operators_needed), rather than by any one. For region.voter, op is the value of data.op.
func NeedsOperatorQuorum(name, op string) bool {
	return ChangesRegion(name, op) || name == AttachmentErase
}

// ChangesRegion reports whether an action changes the federation document, or a region's voters, rules or child
// federations. The region's recovery key can sign such an action in place of the operators. For region.voter, op is the
// value of data.op.
func ChangesRegion(name, op string) bool {
	onlyMovesLeader := name == RegionVoter && op == VoterTransfer
	return Of(name).ChangesRegion && !onlyMovesLeader
}
