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
