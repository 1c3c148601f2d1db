package operate

import (
	"encoding/hex"
	"fmt"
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
		ID: "1", AgentID: "ada", Session: "s", Verdict: outcome.Allowed, InputDigest: "input",
		Entry: new(int64(1)), ResultEntry: 2, RequestEntry: 1, ArgumentsState: wire.ArgumentsErased,
	}
	approval := wire.Entry{Index: 3, Receipt: &outcome.Receipt{Details: outcome.Details{Ends: 1}}}
	responses = map[string]any{
		"/v1/status":            wire.Status{},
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
			got, _, err := CopyFinder{Region: region}.FindCopies(t.Context(), c.erasure)
			if want := slices.Sorted(slices.Values(c.want)); err == nil && !slices.Equal(got, want) {
				t.Errorf("%+v: got %q, want %q", c.erasure, got, want)
			}
			return err
		})
	}
}

func TestCopies_ReportsIncompleteIndex(t *testing.T) {
	for want, page := range map[string]wire.CallPage{
		"conversations of 2 calls": {Unsearched: 2},
		"has pruned entries since": {FirstEntry: 256},
	} {
		region := dialScriptedNode(map[string]any{"/v1/status": wire.Status{}, "/v1/calls": page})
		_, _, err := CopyFinder{Region: region}.FindCopies(t.Context(), Erasure{Session: "chat"})
		wantError(t, err, want)
	}
}

func TestCopies_ReportsUnavailableArguments(t *testing.T) {
	responses, _ := nodeWithApprovedCall()
	call, _ := responses["/v1/calls/c"].(wire.Call)
	call.ArgumentsState = wire.ArgumentsUnavailable
	responses["/v1/calls?session=s"] = wire.CallPage{Calls: []wire.Call{call}}

	_, _, err := CopyFinder{Region: dialScriptedNode(responses)}.FindCopies(t.Context(), Erasure{Session: "s"})
	wantError(t, err, "lacks the arguments of 1 call")
}

// The index lacks a pruned entry, so it responds with a call whose digest begins with the same digits.
func TestCopies_PrunedIndexIsNoDigestPrefix(t *testing.T) {
	responses, _ := nodeWithApprovedCall()
	responses["/v1/status"] = wire.Status{Ledger: wire.LedgerStatus{First: 256_000, Size: 256_100}}
	responses["/v1/agents"] = wire.Agents{}
	responses["/v1/calls/123456"] = responses["/v1/calls/c"]

	digests, _ := CopyFinder{Region: dialScriptedNode(responses)}.AttachmentsOfCall(t.Context(), "123456")
	if len(digests) > 0 {
		t.Errorf("for entry 123456, the search finds the attachments %q of another call", digests)
	}
}

// The index also returns the calls of a program that has the agent's ID as its name.
func TestCopies_SelectsAgentOnlyByID(t *testing.T) {
	responses, _ := nodeWithApprovedCall()
	copiesOf := func(agentID string) []string {
		copies, _, err := CopyFinder{Region: dialScriptedNode(responses)}.FindCopies(t.Context(), Erasure{AgentID: agentID})
		check.NoError(t, err)
		return copies
	}

	check.Equal(t, len(copiesOf("ada")), 1)
	check.Equal(t, len(copiesOf("bob")), 0)
}

func TestCopies_RejectsConversationOfSeveralAgents(t *testing.T) {
	search := func(calls ...wire.Call) error {
		region := dialScriptedNode(map[string]any{"/v1/status": wire.Status{}, "/v1/calls": wire.CallPage{Calls: calls}})
		_, _, err := CopyFinder{Region: region}.FindCopies(t.Context(), Erasure{Session: "chat"})
		return err
	}
	ada := wire.Call{AgentID: "ada", Session: "s1", Conversation: "chat"}
	bob := wire.Call{AgentID: "bob", Session: "s2", Conversation: "chat"}

	check.NoError(t, search(ada))
	check.ErrorIs(t, search(ada, bob), ErrSeveralAgents)
}

// An agent can sign the digest of someone else's attachment as its call ID.
func TestAddPendingRequest_RequiresTextOfRequest(t *testing.T) {
	responses, digests := nodeWithApprovedCall()
	sent, foreign := digests[0], digests[1]
	search := check.Must(CopyFinder{Region: dialScriptedNode(responses)}.newSearch(t.Context(), Erasure{}))

	for _, callID := range []string{sent, foreign} {
		check.NoError(t, search.addPendingRequest(t.Context(), &wire.Call{Entry: new(int64(1)), Request: callID}))
	}
	check.Equal(t, search.found, map[string]bool{sent: true})
}
