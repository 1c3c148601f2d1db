package connect

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

type failingTransport struct {
	err      error
	requests int
}

func (f *failingTransport) RoundTrip(*http.Request) (*http.Response, error) {
	f.requests++
	return nil, f.err
}

func TestConn_MapsRefusalsToErrAccessEnded(t *testing.T) {
	const retries = 2
	for name, c := range map[string]struct {
		cause    error
		failFast bool
		ended    bool
		requests int
	}{
		"revoked":                {p2p.ErrAccessRevoked, false, true, 1 + retries},
		"revoked, with FailFast": {p2p.ErrAccessRevoked, true, true, 1},
		"expired, with FailFast": {p2p.ErrAccessExpired, true, true, 1 + retries},
		"unknown":                {p2p.ErrCallRefused, false, true, 1 + retries},
		"the lease is refused":   {&RefusedError{Reason: "closed"}, false, true, 1 + retries},
		"busy":                   {p2p.ErrBusy, true, false, 1 + retries},
	} {
		run := func(t *testing.T) {
			voters := &failingTransport{err: c.cause}
			opts := Options{FailFast: c.failFast, Explain: func(*RefusedError) string { return "in my words" }}
			region, err := (&Conn{profile: Profile{Region: "eu"}, opts: opts, transport: voters}).
				Client(client.Config{RetriesMax: retries})
			if err != nil {
				t.Fatal(err)
			}

			_, err = region.Status(t.Context())
			type result struct {
				ended, denies, explained bool
				requests                 int
			}
			got := result{
				ended:     errors.Is(err, wire.ErrAccessEnded),
				denies:    pci.CodeOf(err) == pci.RejectRoleViolation,
				explained: strings.Contains(err.Error(), "in my words"),
				requests:  voters.requests,
			}
			check.Equal(t, got, result{ended: c.ended, denies: c.ended, explained: c.ended, requests: c.requests})
		}
		t.Run(name, func(t *testing.T) { synctest.Test(t, run) })
	}
}
