package connect

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/test/kit/check"
)

// fakeRegion echoes the requests of an agent while that has its lease.
type fakeRegion struct {
	ends     time.Time // of the lease
	joins    int
	renewals int
	revoked  bool
	noQuorum bool
}

func (r *fakeRegion) renew(ctx context.Context) (p2p.AccessStatus, error) {
	switch {
	case r.noQuorum:
		<-ctx.Done()
		return p2p.AccessStatus{}, ctx.Err()
	case r.revoked:
		return p2p.AccessStatus{State: grant.Revoked, Reason: grant.ReasonRevoked}, nil
	case time.Now().After(r.ends):
		r.joins++
	default:
		r.renewals++
	}
	r.ends = time.Now().Add(grant.LeaseMillis * time.Millisecond)
	return p2p.AccessStatus{State: grant.Active, Leased: true}, nil
}

func (r *fakeRegion) RoundTrip(request *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(request.Body)
	if r.revoked || time.Now().After(r.ends) {
		return nil, p2p.ErrCallRefused
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(body))}, err
}

func (r *fakeRegion) renewer() *renewer { return newRenewer(r.renew, slog.New(slog.DiscardHandler)) }

func (r *fakeRegion) conn() *Conn {
	return &Conn{transport: &leasedTransport{next: r, renewals: r.renewer()}}
}

// post returns the body of the response to a request with the body "proof".
func post(ctx context.Context, conn *Conn) (string, error) {
	request, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://eu", strings.NewReader("proof"))
	response, err := conn.RoundTrip(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()

	body, err := io.ReadAll(response.Body)
	return string(body), err
}

func TestLease_RenewedWhileIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hours = 24
		region := &fakeRegion{}
		day, cancel := context.WithTimeout(t.Context(), hours*time.Hour)
		defer cancel()

		region.renewer().run(day)
		check.Equal(t, region.joins, 1)
		if time.Now().After(region.ends) {
			t.Errorf("the lease ended at %v, want it to last beyond %v", region.ends, time.Now())
		}
		if region.renewals > 4*hours {
			t.Errorf("got %d renewals in a day, want at most four an hour", region.renewals)
		}
	})
}

func TestLease_CanceledRequestDoesNotDelayRenewal(t *testing.T) {
	region := &fakeRegion{noQuorum: true}
	renewals := region.renewer()
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	check.ErrorIs(t, renewals.renewBeforeRequest(canceled), context.Canceled)

	region.noQuorum = false
	check.NoError(t, renewals.renewBeforeRequest(t.Context()))
	check.Equal(t, region.joins, 1)
}

func TestLease_RejoinsOrReportsRevocation(t *testing.T) {
	region := &fakeRegion{}
	conn := region.conn()
	wantResponse := func(when, want string) {
		t.Helper()
		if got, err := post(t.Context(), conn); err != nil {
			t.Errorf("%s, the request fails: %v", when, err)
		} else if !strings.Contains(got, want) {
			t.Errorf("%s, the response is %q, want %q", when, got, want)
		}
	}

	wantResponse("at first", "proof")
	region.ends = time.Time{}
	wantResponse("after a copy has released the lease", "proof")
	region.revoked = true
	wantResponse("after the revocation", "was revoked")
}

func TestLease_RequestsNeedNoQuorumUntilExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		region := &fakeRegion{ends: time.Now().Add(time.Minute), noQuorum: true}
		conn := region.conn()

		began := time.Now()
		for range 3 {
			if got, err := post(t.Context(), conn); got != "proof" {
				t.Errorf("with a lease: got %q (%v), want the voter's response", got, err)
			}
		}
		if waited := time.Since(began); waited != renewTimeout {
			t.Errorf("three requests waited %v for renewals, want %v", waited, renewTimeout)
		}

		// The region has not refused the agent, so it must not be told that its access has ended.
		region.ends = time.Time{}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if got, err := post(ctx, conn); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("after the lapse: got %q (%v), want the error of the renewal", got, err)
		}
	})
}

func TestRenewer_StopsOnlyWhenRevoked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, revoked := range []bool{false, true} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			held := (&fakeRegion{revoked: revoked}).renewer().run(ctx)
			cancel()

			if held == revoked {
				t.Errorf("revoked: %t: got held = %t, want %t", revoked, held, !revoked)
			}
		}
	})
}
