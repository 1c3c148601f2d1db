package client_test

import (
	"context"
	"fmt"
	"net/http"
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
