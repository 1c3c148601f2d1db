package invited

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/grant"
)

// fakeRegion echoes the requests of an agent while that has its lease.
type fakeRegion struct {
	ends     time.Time // of the lease
	joins    int
	renewals int
	revoked  bool
}

func (r *fakeRegion) Renew(context.Context) (p2p.AccessStatus, error) {
	switch {
	case r.revoked:
		return p2p.AccessStatus{State: grant.Revoked, Reason: grant.ReasonRevoked}, nil
	case time.Now().After(r.ends):
		r.joins++
	default:
		r.renewals++
	}
	r.ends = time.Now().Add(grant.LeaseMillis * time.Millisecond)
	return p2p.AccessStatus{State: grant.Active}, nil
}

func (r *fakeRegion) Release(context.Context) error {
	r.ends = time.Time{}
	return nil
}

func (r *fakeRegion) RoundTrip(request *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(request.Body)
	if r.revoked || time.Now().After(r.ends) {
		return nil, p2p.ErrCallRefused
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(body))}, err
}

func TestAnIdleAgentKeepsItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hours = 24
		region := &fakeRegion{}
		day, cancel := context.WithTimeout(t.Context(), hours*time.Hour)
		defer cancel()

		newLeasedLink(region, region).keep(day)
		if region.joins != 1 || time.Now().After(region.ends) || region.renewals > 4*hours {
			t.Errorf("after a day: %+v, want one join, a lease, and at most four renewals an hour", region)
		}
	})
}

func TestARefusedRequestRejoinsOrSaysWhy(t *testing.T) {
	region := &fakeRegion{}
	link := newLeasedLink(region, region)
	wantAnswer := func(when, want string) {
		t.Helper()
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://eu", strings.NewReader("proof"))
		response, err := link.RoundTrip(request)
		if err != nil {
			t.Fatalf("%s: %v, want an answer", when, err)
		}
		defer response.Body.Close()

		if got, _ := io.ReadAll(response.Body); !strings.Contains(string(got), want) {
			t.Errorf("%s, the answer is %q, want %q", when, got, want)
		}
	}

	wantAnswer("at first", "proof")
	_ = region.Release(t.Context())
	wantAnswer("after a copy has released the lease", "proof")
	region.revoked = true
	wantAnswer("after the revocation", "was revoked")
}
