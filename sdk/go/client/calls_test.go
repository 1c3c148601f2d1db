package client_test

import (
	"context"
	"net/http"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestAwaitIndex(t *testing.T) {
	for name, c := range map[string]struct {
		lag     func(request int) int // entries that the index lacks
		status  int                   // of a response from an index that is behind
		timeout time.Duration
		want    error
		took    time.Duration
	}{
		"a slow build":  {func(n int) int { return 300 - n }, http.StatusOK, time.Hour, nil, 5 * time.Minute},
		"not found yet": {func(n int) int { return 2 - n }, http.StatusNotFound, time.Hour, nil, 2 * time.Second},
		"stuck":         {func(int) int { return 9 }, http.StatusOK, time.Hour, client.ErrIndexBehind, time.Minute},
		"no patience": {
			func(int) int { return 9 }, http.StatusOK, time.Millisecond, client.ErrIndexBehind, time.Millisecond,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &fakeTransport{reply: func(n int, _ *http.Request, _ string) (*http.Response, error) {
					if lag := c.lag(n); lag > 0 {
						return newResponse(c.status, wire.MediaJSON, `{}`, wire.HeaderIndexBehind, strconv.Itoa(lag)), nil
					}
					return newResponse(http.StatusOK, wire.MediaJSON, `{"calls":[{"id":"7"}]}`), nil
				}}
				region := newClient(t, s, client.Config{})

				ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
				defer cancel()
				reports := 0
				page, err := region.Calls("").List(client.AwaitIndex(ctx, func(wire.IndexLag) { reports++ }), wire.CallQuery{})

				took := time.Since(s.began)
				check.ErrorIs(t, err, c.want)
				if hasCall := len(page.Calls) == 1; hasCall != (c.want == nil) {
					t.Errorf("got the calls %+v, want one only without an error", page.Calls)
				}
				check.Equal(t, took, c.took)
				if reports == 0 {
					t.Error("the lag was never reported")
				}
			})
		})
	}
}

// A node of 0.1.0 refuses each parameter that it does not know.
func TestCalls_WorkWithFirstRelease(t *testing.T) {
	s := &fakeTransport{reply: func(_ int, r *http.Request, _ string) (*http.Response, error) {
		if q := r.URL.Query(); q.Has("ledger_session") || q.Has("order") || q.Has("group") {
			return problemResponse(http.StatusBadRequest), nil
		}
		return newResponse(http.StatusOK, wire.MediaJSON, `{"calls":[{"id":"7"}],"counts":[{"calls":1}]}`), nil
	}}
	calls := newClient(t, s, client.Config{}).Calls("")

	for want, q := range map[string]wire.CallQuery{
		"/v1/calls?session=s1": {LedgerSession: "s1"},
		"/v1/calls?after=1":    {After: 1, ByTime: true},
	} {
		check.Equal(t, len(check.Must(calls.List(t.Context(), q)).Calls), 1)
		check.Equal(t, s.requests[len(s.requests)-1].path, want)
	}
	check.Equal(t, len(check.Must(calls.VerdictCounts(t.Context(), time.Now(), time.Now(), time.Hour))), 1)
}
