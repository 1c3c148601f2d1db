package operate

import (
	"encoding/hex"
	"fmt"
	"net/http"
	"slices"
	"testing"

	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// nodeWithApprovedCall has a call of ada in entry 1, with its result in entry 2 and its approval in entry 3. Each has
// one attachment.
func nodeWithApprovedCall() (responses map[string]any, digests []string) {
	call := wire.Call{
		ID: "c", AgentID: "ada", Session: "s", Verdict: outcome.Allowed, InputDigest: "input",
		Entry: new(int64(1)), ResultEntry: 2, RequestEntry: 1, ArgumentsState: wire.ArgumentsErased,
	}
	approval := wire.Entry{Index: 3, Receipt: &outcome.Receipt{Details: outcome.Details{Ends: 1}}}
	responses = map[string]any{
		"/v1/calls":             wire.CallPage{Calls: []wire.Call{call, {AgentID: "ada"}, {AgentID: "another"}}},
		"/v1/calls?session=s":   wire.CallPage{Calls: []wire.Call{call}},
		"/v1/calls/c":           call,
		"/v1/attachments/count": wire.AttachmentCount{Attachments: 1, Last: 1},
		"/v1/entries":           wire.Entries{Entries: []wire.Entry{approval}},
		"/v1/entries/1":         wire.Entry{Call: &call},
		"/v1/entries/2":         wire.Entry{},
	}
	for index := 1; index <= 3; index++ {
		attached := attachment.Attachment{Text: fmt.Sprint("text ", index)}
		listed := map[string]string{"salt": hex.EncodeToString(attached.Salt[:]), "text": attached.Text}
		responses[fmt.Sprintf("/v1/proofs/%d/attachments", index)] = map[string]any{"attachments": []any{listed}}
		digests = append(digests, fmt.Sprintf("%x", attached.Sum()))
	}
	return responses, digests
}

// An erasure that ignored a failed request would leave copies behind.
func TestCopies_FindsAllOrFails(t *testing.T) {
	responses, digests := nodeWithApprovedCall()
	for _, c := range []struct {
		erasure Erasure
		want    []string
	}{
		{Erasure{Attachments: []string{"input"}}, digests},
		{Erasure{AgentID: "ada"}, digests[2:]},
		{Erasure{Session: "s"}, digests[2:]},
	} {
		failEachRequest(t, responses, func(region *client.Client) error {
			got, err := Copies(t.Context(), region, c.erasure)
			if want := slices.Sorted(slices.Values(c.want)); err == nil && !slices.Equal(got, want) {
				t.Errorf("%+v: got %q, want %q", c.erasure, got, want)
			}
			return err
		})
	}
}

func TestCopies_SkipsPrunedEntry(t *testing.T) {
	responses, _ := nodeWithApprovedCall()
	responses["/v1/entries/1"] = &wire.Problem{Status: http.StatusGone}
	if got := check.Must(Copies(t.Context(), dialScriptedNode(responses), Erasure{Attachments: []string{"input"}})); len(got) > 0 {
		t.Errorf("got %q, want no copies", got)
	}
}

func TestCopies_ReportsUnsearchedCalls(t *testing.T) {
	region := dialScriptedNode(map[string]any{"/v1/calls": wire.CallPage{Unsearched: 2}})
	_, err := Copies(t.Context(), region, Erasure{Session: "chat"})
	wantError(t, err, "conversations of 2 calls")
}
