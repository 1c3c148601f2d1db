package gossip

import (
	"testing"
)

// A peer may request a message up to one heartbeat after it was last offered, so messages are kept for longer than they
// are offered.
func TestMeshParams_KeepOfferedMessages(t *testing.T) {
	for voter, want := range map[bool]int{true: 5, false: 2} {
		cfg := Config{Voter: voter}.withDefaults()
		if p := cfg.meshParams(); p.HistoryLength != want || p.HistoryGossip >= want {
			t.Errorf("voter %v: messages are kept for %d heartbeats and offered in %d, want %d and fewer",
				voter, p.HistoryLength, p.HistoryGossip, want)
		}
	}
}
