package calllog

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// dialFakeNode returns the client of a node that has a fixed JSON response for each path.
func dialFakeNode(t *testing.T, responses map[string]any) *client.Client {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", wire.MediaJSON)
		if err := json.NewEncoder(w).Encode(responses[r.URL.Path]); err != nil {
			t.Errorf("respond to %s: %v", r.URL.Path, err)
		}
	}))
	t.Cleanup(server.Close)

	c := check.Must(client.New(client.Config{URLs: []string{server.URL}}))
	t.Cleanup(c.Close)
	return c
}

func TestBundle_WithForgedCertificateProvesNoCall(t *testing.T) {
	r := testregion.New(t, fsmtest.New(4, 1), "a")
	_, step := r.Session("alice", "s1")
	bundle := r.Bundle(r.Seal(), step.Index, "")
	digest := fmt.Sprintf("%x", step.Digest)

	for isGenuine, note := range map[bool][]byte{true: bundle.Certificate, false: fsmtest.ForgeNote(bundle.Certificate)} {
		bundle.Certificate = note
		region := dialFakeNode(t, map[string]any{
			"/v1/federation":                   wire.Federation{Region: "a", Document: r.Document().Canonical()},
			"/v1/proofs/" + digest + "/bundle": json.RawMessage(must(bundle.Marshal())),
		})

		details := &Details{Call: &wire.Call{Digest: digest}}
		details.AddAttestation(t.Context(), region)
		if details.Attested != isGenuine || (details.AttestedBy != nil) != isGenuine {
			t.Errorf("genuine: %t: the call is attested: %t, by %v", isGenuine, details.Attested, details.AttestedBy)
		}
		if _, err := fetchEnvelope(t.Context(), region, r.Document(), digest, false); (err == nil) != isGenuine {
			t.Errorf("genuine: %t: fetchEnvelope returns %v", isGenuine, err)
		}
	}
}

func TestCompareApprover(t *testing.T) {
	const changed = logChanged + "approver"
	shown := &wire.Call{Approver: "key-1", ApprovedBy: "ada"}
	tests := []struct {
		name     string
		approver string
		person   string
		want     string
	}{
		{"the same", "key-1", "ada", logMatches},
		{"another key", "key-2", "", changed},
		{"another person", "key-1", "bob", changed},
		{"an operator's key", "key-1", "", logMatches + ", which has the approver's key but not their name"},
		{"a held call", "", "", logMatches + ", which does not identify the approver"},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			check.Equal(t, compareApprover(shown, tt.approver, tt.person), tt.want)
		})
	}
}

func TestCompareApprover_AcceptsCallThatShowsNone(t *testing.T) {
	check.Equal(t, compareApprover(&wire.Call{}, "key-1", "ada"), logMatches)
}

func TestCompareApprover_RejectsPersonWithoutKey(t *testing.T) {
	for _, approver := range []string{"", outcome.ApprovalPrompt} {
		shown := &wire.Call{Approver: approver, ApprovedBy: "ada"}
		check.Equal(t, compareApprover(shown, approver, ""), logChanged+"approver")
	}
}
