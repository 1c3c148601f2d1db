package client_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func receiptResponse(digest, finality string) *http.Response {
	return newResponse(200, wire.MediaJSON, fmt.Sprintf(`{"version":1,"digest":%q,"code":0,"name":"SUCCESS","index":4,"finality":%q,"repeated":false}`,
		digest, finality))
}

// longPollReply responds like a node that waits. Before moment it returns the first response at the end of the
// request's timeout, after it the second.
func longPollReply(
	began time.Time, moment time.Duration, before, then func() *http.Response,
) func(int, *http.Request, string) (*http.Response, error) {
	return func(_ int, r *http.Request, _ string) (*http.Response, error) {
		timeout, err := time.ParseDuration(r.URL.Query().Get("timeout"))
		if err != nil {
			return nil, err
		}

		left := time.Until(began.Add(moment))
		select {
		case <-time.After(min(timeout, max(left, 0))):
		case <-r.Context().Done():
			return nil, r.Context().Err()
		}

		if time.Since(began) >= moment {
			return then(), nil
		}
		return before(), nil
	}
}

func TestAwait(t *testing.T) {
	for name, c := range map[string]struct {
		moment   time.Duration
		before   func() *http.Response
		limit    time.Duration
		finality string // that is seen at last; "": no receipt
		err      error
		requests int
	}{
		"at once": {0, nil, time.Minute, "attested", nil, 1},
		"within a request": {
			20 * time.Second, func() *http.Response { return receiptResponse("ab", "committed") }, time.Minute, "attested",
			nil, 1,
		},
		"over several": {
			70 * time.Second, func() *http.Response { return receiptResponse("ab", "committed") }, 2 * time.Minute,
			"attested", nil, 3,
		},
		"not in time": {
			time.Hour, func() *http.Response { return receiptResponse("ab", "committed") }, time.Minute, "committed",
			client.ErrFinalityNotReached, 3,
		},
		"found at the second attempt": {
			40 * time.Second, func() *http.Response { return problemResponse(404) }, time.Minute, "attested", nil, 2,
		},
		"never there": {
			time.Hour, func() *http.Response { return problemResponse(404) }, 30 * time.Second, "", client.ErrFinalityNotReached, 2,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &fakeTransport{
					reply: longPollReply(time.Now(), c.moment, c.before, func() *http.Response {
						return receiptResponse("ab", "attested")
					}),
				}

				cl := newClient(t, s, client.Config{})
				ctx, cancel := context.WithTimeout(t.Context(), c.limit)
				defer cancel()

				r, err := cl.Await(ctx, "ab", outcome.FinalityAttested)
				got := ""
				if r != nil {
					got = r.Finality
				}
				check.Equal(t, got, c.finality)
				check.ErrorIs(t, err, c.err)
				check.Equal(t, len(s.requests), c.requests)
				if s.requests[0].path != "/v1/proofs/ab?timeout=25s&wait=attested" {
					t.Errorf("asked for %s", s.requests[0].path)
				}
			})
		})
	}
}

func TestAwait_FailsOnInvalidRequest(t *testing.T) {
	s := &fakeTransport{reply: func(int, *http.Request, string) (*http.Response, error) { return problemResponse(400), nil }}
	c := newClient(t, s, client.Config{})
	if _, err := c.Await(t.Context(), "ab", "soon"); err == nil {
		t.Error("Await accepts an unknown finality")
	}
	check.Equal(t, len(s.requests), 0)

	_, err := c.Await(t.Context(), "ab", outcome.FinalityAttested)
	if err == nil {
		t.Error("Await succeeds at a node that does not wait")
	}
	checkErrorIsNot(t, err, client.ErrFinalityNotReached)
	check.Equal(t, len(s.requests), 1)
}

func TestBundle_WaitsForCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		bundle := func() *http.Response { return newResponse(200, wire.MediaJSON, "{\"format\":1}\n") }
		s := &fakeTransport{reply: longPollReply(began, 40*time.Second, func() *http.Response { return problemResponse(409) }, bundle)}
		text, err := newClient(t, s, client.Config{}).Bundle(t.Context(), "ab", true)
		check.NoError(t, err)
		check.Equal(t, string(text), `{"format":1}`)
		if got := len(s.requests); got != 2 {
			t.Fatalf("got %d requests, want %d", got, 2)
		}
		check.Equal(t, s.requests[0].path, "/v1/proofs/ab/bundle?timeout=25s&wait=attested")

		s.reply = func(int, *http.Request, string) (*http.Response, error) { return problemResponse(409), nil }
		s.requests = nil
		_, err = newClient(t, s, client.Config{}).SessionBundle(t.Context(), "s/1", false)
		check.ErrorIs(t, err, client.ErrFinalityNotReached)
		if got := len(s.requests); got != 1 {
			t.Fatalf("got %d requests, want %d", got, 1)
		}
		check.Equal(t, s.requests[0].path, "/v1/sessions/s%2F1/bundle")

		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()

		s.reply = longPollReply(time.Now(), time.Hour, func() *http.Response { return problemResponse(409) }, bundle)
		if _, err := newClient(t, s, client.Config{RetriesMax: -1}).SessionBundle(ctx, "s", true); !errors.Is(err, client.ErrFinalityNotReached) {
			t.Errorf("SessionBundle until the context ends = %v, want ErrFinalityNotReached", err)
		}
	})
}

// A node that hangs, for example on its archive, has not said that a certificate is missing.
func TestBundle_TimeoutWithoutWaitIsNotMissingCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()

		hangs := &fakeTransport{reply: func(_ int, r *http.Request, _ string) (*http.Response, error) {
			<-r.Context().Done()
			return nil, r.Context().Err()
		}}
		_, err := newClient(t, hangs, client.Config{}).Bundle(ctx, "100", false)
		check.ErrorIs(t, err, context.DeadlineExceeded)
		checkErrorIsNot(t, err, client.ErrFinalityNotReached)
	})
}

func TestAwait_AttestedProofHasNotReachedRoot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newJSONClient(t, func(*http.Request) any {
			return outcome.Receipt{Version: 1, Finality: outcome.FinalityAttested}
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		check.NoError(t, errorOf(c.Await(ctx, "ab", outcome.FinalityCommitted)))
		check.ErrorIs(t, errorOf(c.Await(ctx, "ab", wire.FinalityRoot)), client.ErrFinalityNotReached)
	})
}
