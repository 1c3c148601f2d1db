package status

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/sdk/wire"
)

// `bizra doctor` advises a new invitation for one cause, and a look at the network for the other.
func TestNotAsked_TellsRefusalFromFailure(t *testing.T) {
	for err, want := range map[error]string{
		errors.Join(p2p.ErrCallRefused): wire.ProbeDenied,
		context.DeadlineExceeded:        wire.ProbeNotAsked,
	} {
		if got := skippedProbeResult(err); got.Cause != want || !strings.Contains(got.Fault, err.Error()) {
			t.Errorf("%v gives %+v, want the cause %s", err, got, want)
		}
	}
}

func TestReach_ReportsVoterWithoutAddress(t *testing.T) {
	if got := probeVoter(t.Context(), "voter", nil); got.Cause != wire.ProbeNoAddress {
		t.Errorf("got %+v, want the cause %s", got, wire.ProbeNoAddress)
	}
}
