package submit

import (
	"errors"
	"fmt"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
)

// ErrTooLarge is returned for a submission above [ProofsMax] or [BytesMax].
var ErrTooLarge = errors.New("too large for one submission")

// notLeaderError is the response of a node that is not the leader. Nothing was committed.
type notLeaderError struct {
	leader peer.ID // the leader that the node knows, or ""
}

func (e *notLeaderError) Error() string {
	if e.leader == "" {
		return "the contacted node is not the leader and does not know the current leader"
	}
	return fmt.Sprintf("the contacted node is not the leader; it reports %v as the leader", e.leader)
}

// Is makes the error match both [region.ErrNotLeader] and [region.ErrNotCommitted].
func (e *notLeaderError) Is(target error) bool {
	return target == region.ErrNotLeader || target == region.ErrNotCommitted
}
