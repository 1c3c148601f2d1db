package amend

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testnet"
)

// newSignedRequest returns a request of region b for the voter with a name, which is also the label of its key.
func newSignedRequest(t *testing.T, doc *federation.Document, voter, signer string) *federation.Readmission {
	request := &federation.Readmission{
		Region:    "b",
		Keeps:     federation.LedgerPrefix{Entries: 7},
		LogKey:    fsmtest.Key("log of " + voter).Public(),
		CosignKey: fsmtest.Key("cosign of " + voter).Public(),
		Voter:     federation.Voter{Name: voter, NodeKey: fsmtest.Key(voter).Public()},
	}
	check.NoError(t, doc.SignReadmission(request, time.Now().UnixMilli(), fsmtest.Key(signer)))
	return request
}

func newRequests(region string, doc func() *federation.Document) *Requests {
	return &Requests{Region: region, Document: doc, Wall: time.Now, Log: testnet.DiscardLogger()}
}

func wantPending(t *testing.T, when string, requests *Requests, voters ...string) {
	t.Helper()
	var got []string
	for _, next := range requests.Pending() {
		got = append(got, next.Readmitted().Voters[0].Name)
	}
	if !slices.Equal(got, voters) {
		t.Errorf("%s: the requests of %q are pending, want %q", when, got, voters)
	}
}

func TestRequests_DisplacedOnlyByLaterRequestOfSameSigners(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		doc := fsmtest.New(4, 1).Document
		doc.Regions[1].RecoveryKey = fsmtest.Key("b-recovery").Public()
		requests := newRequests("a", func() *federation.Document { return doc })

		send := func(from string, request *federation.Readmission, wantError string) {
			t.Helper()
			err := requests.receiveRequest(p2p.PeerID(fsmtest.Key(from).Public()), request.Canonical())
			if (err == nil) != (wantError == "") || err != nil && !strings.Contains(err.Error(), wantError) {
				t.Errorf("the request for %s from %s got %v, want %q", request.Voter.Name, from, err, wantError)
			}
			testnet.Advance(time.Second)
		}

		abandoned := newSignedRequest(t, doc, "b-stolen", "b-operator")
		send("b-stolen", abandoned, "")
		send("b-4", newSignedRequest(t, doc, "b-4", "b-operator"), "")
		wantPending(t, "after a second recovery", requests, "b-4")

		send("b-stolen", abandoned, "more recently signed")
		send("b-1", newSignedRequest(t, doc, "b-1", "b-1"), "not enough of the region's operators")
		send("b-1", newSignedRequest(t, doc, "b-1", "b-log"), "not enough of the region's operators")
		send("c-1", newSignedRequest(t, doc, "b-5", "b-operator"), "must be sent by the voter")
		wantPending(t, "after requests of thieves", requests, "b-4")

		send("b-6", newSignedRequest(t, doc, "b-6", "b-recovery"), "")
		send("b-thief", newSignedRequest(t, doc, "b-thief", "b-operator"), "")
		wantPending(t, "after a request with a stolen operator key", requests, "b-6", "b-thief")

		// The two were last heard two seconds and one second ago.
		testnet.Advance(requestTTL - time.Second)
		wantPending(t, "without repetitions", requests, "b-thief")
	})
}

func TestRequests_NeedValidSignatureOfActiveOperator(t *testing.T) {
	doc := fsmtest.New(4, 1).Document
	requests := newRequests("a", func() *federation.Document { return doc })
	voter := p2p.PeerID(fsmtest.Key("b-4").Public())

	forged := newSignedRequest(t, doc, "b-4", "b-operator")
	forged.Signed.Signatures[0].Signature[0] ^= 1
	if requests.receiveRequest(voter, forged.Canonical()) == nil {
		t.Error("a request with a bad signature was accepted")
	}
	wantPending(t, "after a bad signature", requests)

	check.NoError(t, requests.receiveRequest(voter, newSignedRequest(t, doc, "b-4", "b-operator").Canonical()))
	wantPending(t, "after a valid signature", requests, "b-4")

	doc = doc.Next()
	doc.Regions[1].Operators = []federation.Key{fsmtest.Key("new operator").Public()}
	wantPending(t, "after the removal of its signer", requests)
}

func TestRequests_SurviveRestartsAndDocumentChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := testnet.New(4, 1, 0)
		defer net.Close()

		doc := net.Fed.Document
		serve := func(region string) (*Requests, *p2p.Server) {
			requests := newRequests(region, func() *federation.Document { return doc })
			voter := net.Nodes[region][0]
			server := requests.Serve(voter.Host, voter.Access)
			return requests, server
		}

		// No other region knows the restored voter.
		restored := &testnet.Node{Region: "b", Host: net.NewHost("b", fsmtest.Key("b-4"))}
		defer restored.Host.Close()
		for _, region := range []string{"a", "c", "d"} {
			net.Connect(restored, net.Nodes[region][0])
		}

		requester := &Requester{
			Request: newSignedRequest(t, doc, "b-4", "b-operator"),
			Host:    restored.Host,
			Access:  net.Nodes["b"][0].Access,
			Log:     testnet.DiscardLogger(),
		}

		first, server := serve("a")
		requester.Send(t.Context())
		wantPending(t, "after the first round", first, "b-4")
		if results := requester.Results(); results["a"] != nil || results["c"] == nil || len(results) != 3 {
			t.Errorf("the results are %v, want success for a alone", results)
		}

		check.NoError(t, server.Close())
		restarted, server := serve("a")
		defer server.Close()
		requester.Send(t.Context())
		wantPending(t, "after a restart", restarted, "b-4")

		doc = net.Fed.Next(fsmtest.Stricter).Document
		next := restarted.Pending()[0]
		if err := doc.CheckSuccessor(next); err != nil || restarted.Text(next.Digest()) == nil {
			t.Errorf("after another change, the requested document cannot follow (%v), or has no text", err)
		}

		doc = next
		requester.Send(t.Context())
		wantPending(t, "after the readmission", restarted)
		check.NoError(t, requester.Results()["a"])
	})
}
