package sidecar

import (
	"context"
	"net/http"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/test/kit/check"
)

func TestTakeInvitation_UsesPlaceholderOfSDKs(t *testing.T) {
	t.Setenv(connect.InvitationEnv, "bz1secret\n")
	takeInvitation()
	if got, want := os.Getenv(connect.InvitationEnv), "withheld-c8370b2233a529c9"; got != want {
		t.Errorf("child processes get %q, want %q", got, want)
	}
}

// scriptedRegion fails each request with the next of its errors, and repeats the last one.
type scriptedRegion struct {
	failures []error
	requests int
}

func (r *scriptedRegion) RoundTrip(*http.Request) (*http.Response, error) {
	r.requests++
	return nil, r.failures[min(r.requests, len(r.failures))-1]
}

func TestAwaitRules_RetriesOnlyCrowdedOrSlowRegion(t *testing.T) {
	region := &scriptedRegion{failures: []error{p2p.ErrBusy, context.DeadlineExceeded, syscall.ECONNREFUSED}}
	home, err := homedir.OpenStandalone(t.Context(), t.TempDir(), settings.Standalone{
		AgentID: "pod", Key: fsmtest.Key("pod"), URL: "http://a.invalid", Client: &http.Client{Transport: region},
		Region: "a", Document: fsmtest.New(1, 1).Document,
	})
	noError(t, err)
	defer home.Close()

	synctest.Test(t, func(t *testing.T) {
		s := &Sidecar{home: home}
		err := s.awaitRules(t.Context(), time.Now().Add(startTimeout))
		check.ErrorIs(t, err, syscall.ECONNREFUSED)
		check.Equal(t, region.requests, 3)

		region.failures = []error{p2p.ErrBusy}
		began := time.Now()
		check.ErrorIs(t, s.awaitRules(t.Context(), began.Add(startTimeout)), p2p.ErrBusy)
		check.Equal(t, time.Since(began), startTimeout)
	})
}
