package node

import (
	"errors"
	"testing"
)

func TestBecomeVoter_FailsWhileStarting(t *testing.T) {
	var starting Node // it has no data directory, so touching its store would panic
	if err := starting.becomeVoter(t.Context(), nil); !errors.Is(err, errStillStarting) {
		t.Errorf("becomeVoter during the start returned %v, want %v", err, errStillStarting)
	}
}
