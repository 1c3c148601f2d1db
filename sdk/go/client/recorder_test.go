package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// regionWithVerdict is a region without sessions that accepts a proof with the given verdict.
func regionWithVerdict(verdict outcome.Verdict) *fakeTransport {
	return &fakeTransport{reply: func(_ int, r *http.Request, body string) (*http.Response, error) {
		switch r.URL.Path {
		case "/v1/policy":
			return jsonResponse(wire.MediaJSON, map[string]any{"policy_hash": policyHash, "constitution": struct{}{}}), nil
		case "/v1/proofs":
			proof := check.Must(attachment.Envelope([]byte(strings.TrimSpace(body)), pci.Inspect))
			receipt := outcome.Receipt{Version: 1, Digest: fmt.Sprintf("%x", proof.Digest()), Index: new(int64(1))}
			receipt.Name = pci.Success.String()
			receipt.Finality = outcome.FinalityCommitted
			receipt.Verdict = verdict
			receipt.Head = receipt.Digest
			return jsonResponse(wire.MediaNDJSON, receipt), nil
		}
		return problemResponse(http.StatusNotFound), nil
	}}
}

func TestRecorder_RunsAcceptedCallOnlyIfAllowed(t *testing.T) {
	sender := client.Sender{Key: pci.NewKeyFromSeed([32]byte{9}), AgentID: "ada"}
	for verdict, wantRun := range map[outcome.Verdict]bool{outcome.Allowed: true, outcome.Recorded: false} {
		t.Run(string(verdict), func(t *testing.T) {
			c := newClient(t, regionWithVerdict(verdict), client.Config{RetriesMax: -1})
			recorder := check.Must(c.OpenSession(t.Context(), "s", sender))

			ran := false
			_, err := recorder.Do(t.Context(), client.Action{Tool: "pay"}, func(context.Context) error {
				ran = true
				return nil
			})
			check.Equal(t, ran, wantRun)
			if wantRun {
				check.NoError(t, err)
			} else {
				checkErrorContains(t, err, "did not allow the call")
			}
		})
	}
}

func TestRecorder_ReportsFailureOnlyOfTool(t *testing.T) {
	sender := client.Sender{Key: pci.NewKeyFromSeed([32]byte{9}), AgentID: "ada"}
	for failure, wantFailed := range map[error]bool{
		errors.New("declined"):                          true,
		context.Canceled:                                false,
		fmt.Errorf("pay: %w", context.DeadlineExceeded): false,
		&url.Error{Op: "Post", Err: io.EOF}:             false,
	} {
		region, last := regionWithVerdict(outcome.Allowed), ""
		reply := region.reply
		region.reply = func(n int, r *http.Request, body string) (*http.Response, error) {
			last = body
			return reply(n, r, body)
		}
		recorder := check.Must(newClient(t, region, client.Config{RetriesMax: -1}).OpenSession(t.Context(), "s", sender))

		_, err := recorder.Do(t.Context(), client.Action{Tool: "pay"}, func(context.Context) error { return failure })
		check.ErrorIs(t, err, failure)
		check.Must(recorder.Do(t.Context(), client.Action{Tool: "look"}, func(context.Context) error { return nil }))
		if strings.Contains(last, `"previous":"failed"`) != wantFailed {
			t.Errorf("after the error %q, the next proof is %s, want a failure: %t", failure, last, wantFailed)
		}
	}
}

func TestRecorder_AcceptsArgumentsOf64KiB(t *testing.T) {
	sender := client.Sender{Key: pci.NewKeyFromSeed([32]byte{9}), AgentID: "ada"}
	c := newClient(t, regionWithVerdict(outcome.Allowed), client.Config{RetriesMax: -1})
	recorder := check.Must(c.OpenSession(t.Context(), "s", sender))

	for extra, wantOK := range []bool{true, false} {
		input := map[string]any{"text": strings.Repeat("a", 64<<10-len(`{"text":""}`)+extra)}
		_, err := recorder.Do(t.Context(), client.Action{Tool: "note", Input: input}, func(context.Context) error { return nil })
		if (err == nil) != wantOK {
			t.Errorf("%d bytes above 64 KiB: got the error %v, want success: %t", extra, err, wantOK)
		}
	}
}
