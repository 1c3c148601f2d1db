package client_test

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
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
			if !errors.Is(err, c.want) || (len(page.Calls) == 1) != (c.want == nil) || took != c.took || reports == 0 {
				t.Errorf("%s: %+v and %v after %v and %d reports, want %v after %v",
					name, page, err, took, reports, c.want, c.took)
			}
		})
	}
}
