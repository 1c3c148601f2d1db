package client_test

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"path"
	"testing"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRequest_RejectsTextThatDiffersFromCallID(t *testing.T) {
	text := attachment.Attachment{Text: `{"tool":"pay","args":{"amount":900}}`}
	served := wire.Request{Call: fmt.Sprintf("%x", text.Sum()), Text: text.Text, Salt: fmt.Sprintf("%x", text.Salt)}
	c := newJSONClient(t, func(r *http.Request) any {
		if r.URL.Path == "/v1/approvals" {
			return wire.Requests{Requests: []wire.Request{served}}
		}
		return served
	})

	check.NoError(t, errorOf(c.Request(t.Context(), "ada", served.Call, nil)))
	check.NoError(t, errorOf(c.Inbox(t.Context(), client.InboxQuery{})))

	served.Text = `{"tool":"pay","args":{"amount":9}}`
	checkErrorContains(t, errorOf(c.Request(t.Context(), "ada", served.Call, nil)), "does not match its ID")
	checkErrorContains(t, errorOf(c.Inbox(t.Context(), client.InboxQuery{})), "does not match its ID")
}

func TestWithApproval_ReferencesOnlyApprovedRequest(t *testing.T) {
	sender := client.Sender{Key: pci.NewKeyFromSeed([32]byte{9}), AgentID: "ada"}
	for state, wantApproval := range map[outcome.RequestState]bool{
		outcome.RequestApproved: true,
		outcome.RequestPending:  false,
		outcome.RequestRejected: false,
		outcome.RequestExpired:  false,
	} {
		t.Run(string(state), func(t *testing.T) {
			c := newJSONClient(t, func(r *http.Request) any {
				return map[string]any{"call": path.Base(r.URL.Path), "state": state}
			})

			act, request, err := c.WithApproval(t.Context(), client.Action{Tool: "pay"}, sender)
			check.NoError(t, err)
			check.Equal(t, act.Approval == request.Call, wantApproval)
		})
	}
}

func TestGrantFor_BindsRequestInputAndExpiry(t *testing.T) {
	request := &wire.Request{Call: "c", AgentID: "ada", Entry: 7, Bound: "the input's digests"}

	data := check.Must(client.GrantFor(request, time.UnixMilli(5000)).Payload()).Data

	want := fmt.Sprintf(`{"agent_id":"ada","binding":"%x","call":"c","effects":[],"once":true,"request":7,"until":5000}`,
		sha256.Sum256([]byte(request.Bound)))
	check.Equal(t, data.Canonical(), want)
}
