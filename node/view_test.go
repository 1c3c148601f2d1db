package node

import (
	"testing"
	"time"
)

// TestAStartingNodeKnowsNothing: a starting node must not claim to be up to date. Otherwise, members that start together could
// follow each other in a circle.
func TestAStartingNodeKnowsNothing(t *testing.T) {
	if age := new(Node).age(); age < 24*time.Hour {
		t.Errorf("it says that it knew all %v ago", age)
	}
}
