package pool

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/check"
)

func TestProvider_EnforcesLimitsAndHidesKeys(t *testing.T) {
	f := newFixture(t, func(r *http.Request) (*http.Response, error) {
		return respondWith(200, fmt.Sprint(r.URL, " [", r.Header.Get("Authorization"), "]"))(r)
	}, TimeMax)
	largest := chatRequest + strings.Repeat(" ", requestBytesMax-len(chatRequest))
	f.expect(largest, 200, "http://backend/v1/chat/completions []")
	f.expect(largest+" ", 413, "at most")

	newFixture(t, respondWith(200, strings.Repeat("a", responseBytesMax)), TimeMax).expect(chatRequest, 200, "a")
	for name, f := range map[string]*fixture{
		"long": newFixture(t, respondWith(200, strings.Repeat("a", responseBytesMax+1)), TimeMax),
		"slow": newFixture(t, hangAfterFirstEvent, time.Millisecond),
	} {
		_, response := f.send(t.Context(), chatRequest)
		if _, err := io.ReadAll(response.Body); err == nil && response.StatusCode != http.StatusGatewayTimeout {
			t.Errorf("an answer that is too %s ends without an error", name)
		}
		_ = response.Body.Close()
	}

	newFixture(t, respondWith(400, "the context is full"), TimeMax).expect(chatRequest, 400, "the context is full")
	if _, got := newFixture(t, respondWith(401, "wrong key sk-1"), TimeMax).expect(chatRequest, 502, "status 401"); bytes.Contains(got, []byte("sk-1")) {
		t.Errorf("the caller learns the backend's key: %s", got)
	}
}

func TestProvider_ServesOnlyInferenceAPIs(t *testing.T) {
	f := newFixture(t, respondWith(200, "answer"), TimeMax)
	to, _ := p2p.ParseAddress(f.Addresses()[0])
	for api, want := range map[dialect.API]int{
		"chat":             100,
		"":                 404,
		"../slots":         404,
		"chat/completions": 404,
		"models":           404,
		"%2e%2e/props":     404,
	} {
		s, err := f.transport().open(t.Context(), f.key, to)
		if err != nil {
			t.Fatal(err)
		}
		var got reply
		if err := errors.Join(write(s, hello{Agent: "ada", API: api}), read(s, replyBytesMax, &got), s.Reset()); err != nil || got.Status != want {
			t.Errorf("the API %q gets %+v (%v), want the status %d", api, got, err, want)
		}
	}
}

func TestProvider_DoesNotQuoteBackendConnectionError(t *testing.T) {
	f := newFixture(t, func(*http.Request) (*http.Response, error) { return nil, errors.New("/private/path") }, time.Minute)
	if _, got := f.expect(chatRequest, http.StatusBadGateway, "model is not responding"); bytes.Contains(got, []byte("private")) {
		t.Errorf("the caller got %s, want nothing about the provider's machine", got)
	}
}

func TestProvider_RefusesInvalidRequests(t *testing.T) {
	f := newFixture(t, respondWith(200, "answer"), TimeMax)
	caller := hello{Agent: "ada", API: dialect.Chat}
	tooLong := []byte(chatRequest + strings.Repeat(" ", requestBytesMax+1-len(chatRequest)))

	check.Equal(t, f.exchange(hello{API: dialect.Chat}).Status, http.StatusNotFound)
	check.Equal(t, f.exchange(caller, tooLong).Status, http.StatusRequestEntityTooLarge)
	check.Equal(t, f.exchange(caller, caller).Status, http.StatusRequestEntityTooLarge)
	check.Equal(t, f.exchange(caller, []byte("no JSON")).Status, http.StatusBadRequest)
}

func TestRelayResponse_StopsAtLimit(t *testing.T) {
	response := check.Must(respondWith(200, strings.Repeat("a", responseBytesMax+1))(nil))
	defer response.Body.Close()
	if sent, err := relayResponse(unpaidStream{}, response); err == nil || len(sent) > responseBytesMax {
		t.Errorf("sent %d bytes (%v), want an error and at most %d", len(sent), err, responseBytesMax)
	}
}
