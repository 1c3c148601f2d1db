package status

import (
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/voters"
)

func TestClockAhead_IgnoresVotersWithoutTime(t *testing.T) {
	told := peerStatus{NodeStatus: &voters.NodeStatus{Region: "a"}, ahead: -499626 * time.Hour}
	if ahead, ok := clockAhead([]peerStatus{told, told}, true); ok {
		t.Errorf("no voter has told its time, but the clock is %v ahead", ahead)
	}
}
