package node

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/internal/status"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// TestClonedVoter_IsReportedAndStops: the copy is as new as the original, so the check for old copies does not stop it.
func TestClonedVoter_IsReportedAndStops(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	fed := fsmtest.New(1, 3)
	observer := startNode(t, fed.DataDir(t, "a", 0))
	defer closeNode(t, observer)

	original := startNode(t, fed.DataDir(t, "a", 1), observer.Addresses()...)
	defer closeNode(t, original)

	clone := startNode(t, fed.DataDir(t, "a", 1), observer.Addresses()...)
	defer closeNode(t, clone)

	check.Eventually(t, check.Patience, "the clone stops", func() bool { return clone.Failure() != nil })
	first, second := p2p.OwnAddresses(original.host)[0], p2p.OwnAddresses(clone.host)[0]
	if err := clone.Failure(); !errors.Is(err, voters.ErrDuplicateKey) || !strings.Contains(err.Error(), first) || original.Failure() != nil {
		t.Errorf("the clone stopped with %v, and the original with %v", err, original.Failure())
	}

	s, err := observer.Status()
	if err != nil {
		t.Fatal(err)
	}
	findings := status.Diagnose(s, time.Now())
	if !slices.ContainsFunc(findings, func(p wire.Finding) bool {
		return p.Severity == wire.SeverityFault && strings.Contains(p.Text, original.Name()+", at "+first+" and at "+second)
	}) {
		t.Errorf("no problem names both addresses: %+v", findings)
	}
}
