package client

import (
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

// slowFailingTransport is a transport whose requests fail after some time.
type slowFailingTransport time.Duration

func (d slowFailingTransport) RoundTrip(*http.Request) (*http.Response, error) {
	<-time.After(time.Duration(d))
	return nil, errors.New("no leader")
}

func TestClient_StartsNoAttemptAfterRetryFor(t *testing.T) {
	const attempt, limit = 5 * time.Second, 30 * time.Second
	synctest.Test(t, func(t *testing.T) {
		slow := &http.Client{Transport: slowFailingTransport(attempt)}
		c, err := New(Config{URLs: []string{"http://eu"}, HTTPClient: slow, RetriesMax: 12, RetryFor: limit})
		if err != nil {
			t.Fatal(err)
		}

		began := time.Now()
		_, err = c.Policy(t.Context())
		if err == nil {
			t.Error("Policy succeeds, want an error")
		}
		if took := time.Since(began); (took - limit).Abs() > attempt {
			t.Errorf("Policy returned after %v, want about %v", took, limit)
		}
	})
}
