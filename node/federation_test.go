package node

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// TestFederation_StatusShowsPendingRegion: region a begins with version 2 of the document and cannot reach region b, so
// it cannot take over the locks.
func TestFederation_StatusShowsPendingRegion(t *testing.T) {
	check.E2E(t)

	a := startNode(t, fsmtest.New(2, 1, fsmtest.Later(2)).DataDir(t, "a", 0))
	defer closeNode(t, a)
	check.Eventually(t, check.Patience, "the status says that region b is pending", func() bool {
		s, err := a.Status()
		return err == nil && len(s.Regions) == 1 && s.Regions[0].Pending
	})
}

// TestFederation_StatusTracksAttestation runs two regions of one voter each.
func TestFederation_StatusTracksAttestation(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	fed := fsmtest.New(2, 1, fsmtest.OpenRegistration)
	dirB := fed.DataDir(t, "b", 0)
	a := startNode(t, fed.DataDir(t, "a", 0))
	defer func() { closeNode(t, a) }()

	b := startNode(t, dirB, a.Addresses()...)
	awaitReady(t, a)
	awaitReady(t, b)
	agent := fed.Agent("alice", time.Now().UnixMilli())
	proof := agent.Sign("session.open", map[string]any{"region": "a", "session": "s"}, "")
	submit := func() *outcome.Receipt {
		t.Helper()
		response := httptest.NewRecorder()
		a.Handler().ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodPost,
			"http://localhost/v1/proofs", bytes.NewReader(proof.Canonical())))

		var receipt outcome.Receipt
		if err := json.Unmarshal(response.Body.Bytes(), &receipt); err != nil || response.Code != http.StatusOK {
			t.Fatalf("submit: got %d %s, %v, want a receipt", response.Code, response.Body, err)
		}
		return &receipt
	}
	if got := submit().Finality; got != outcome.FinalityCommitted {
		t.Errorf("first %s", got)
	}

	awaitStatus := func(what string, n *Node, is func(*wire.Status) bool) *wire.Status {
		t.Helper()
		var s *wire.Status
		var err error
		if !check.Within(check.Patience, func() bool { s, err = n.Status(); return err == nil && is(s) }) {
			t.Fatalf("waited in vain until %s: %+v, %v", what, s, err)
		}
		return s
	}

	size := a.ledgerSize()
	s := awaitStatus("a is attested", a, func(s *wire.Status) bool {
		return s.Attestation.Attested >= size && len(s.Regions) == 1 && s.Regions[0].Attested > 0 && s.Regions[0].Connected == 1
	})
	if at := s.Attestation; at.Needed != 1 || at.Time == 0 || at.Evidence || len(at.Missing) != 0 || s.Local == nil || s.Local.Local || s.Local.Since == "" {
		t.Errorf("status: got %+v, %+v; want a certificate, one vote needed, none missing, and not local", at, s.Local)
	}
	if got := submit().Finality; got != outcome.FinalityAttested {
		t.Errorf("given again: %s", got)
	}

	s = awaitStatus("b knows it", b, func(s *wire.Status) bool {
		return len(s.Regions) == 1 && s.Regions[0].Attested >= size
	})
	if r := s.Regions[0]; r.Region != "a" || r.Voted < size || r.Refuses != "" || r.Refusal != "" || r.Evidence || r.Pending {
		t.Errorf("status of the other region: got %+v, want a, with votes for all entries and no faults", r)
	}

	o, err := backend{a}.EventSnapshot(t.Context())
	if err != nil || len(o.Attested) != 2 || o.Attested[0].Region != "a" || o.Attested[0].Size < size || o.Attested[1].Region != "b" || o.Local.Local || len(o.Alarms) != 0 {
		t.Errorf("outlook: got %+v, %v, want a and b certified, without alarms", o, err)
	}

	p, err := backend{a}.Peers(t.Context())
	if err != nil || len(p.Peers) != 1 || p.Peers[0].Name != "b-1" || !p.Peers[0].Connected || p.Peers[0].State == "" || len(p.Regions) == 0 {
		t.Errorf("peers: got %+v, %v, want only b-1, connected", p, err)
	}

	a.workers.Go(func() { a.status.RecordHistory(a.ctx, a.registry) }) // as a node with the HTTP API does
	check.Eventually(t, check.Patience, "both certificates have the other region as cosigner, and there are latencies", func() bool {
		n := a.status.Network(false)
		return slices.Equal(n.Regions[0].Cosigners, []string{"b"}) && slices.Equal(n.Regions[1].Cosigners, []string{"a"}) && n.Regions[0].Attested >= size &&
			n.Commit.P99Millis > 0 && n.Certificate.P99Millis > 0 && n.Samples[len(n.Samples)-1].Signing == 2
	})

	closeNode(t, b)
	again := agent.Sign("session.open", map[string]any{"region": "a", "session": "t"}, "")
	if _, err := (backend{a}).Submit(t.Context(), [][]byte{again.Canonical()}); err != nil {
		t.Fatal(err)
	}

	s = awaitStatus("b's votes are missing", a, func(s *wire.Status) bool { return len(s.Attestation.Missing) == 1 })
	if at := s.Attestation; at.Missing[0] != "b" || at.Waiting < 1 || s.Regions[0].Missing < 1 {
		t.Errorf("status without b's votes: got %+v, %+v, want b missing and a checkpoint waiting", at, s.Regions[0])
	}
}

// TestFederation_EvidenceVerifiesOffline checks that the evidence file from the Network page proves the equivocation of
// the region that signed it, and is invalid under other keys.
func TestFederation_EvidenceVerifiesOffline(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	fed := fsmtest.New(2, 1)
	a, err := Start(t.Context(), Config{
		DataDir: fed.DataDir(t, "a", 0),
		Listen:  []string{"/ip4/127.0.0.1/tcp/0"},
		HTTP:    "127.0.0.1:0",
		API:     api.Config{Open: true},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer closeNode(t, a)

	awaitReady(t, a)
	c := checkpoint.Checkpoint{
		OriginLine:     fed.Document.OriginLine("b"),
		Size:           7,
		TimeMillis:     1,
		Document:       1,
		DocumentDigest: fed.Document.Digest(),
	}

	first, err1 := checkpoint.Sign(&c, fed.LogKeys["b"])
	c.Root[0]++
	second, err2 := checkpoint.Sign(&c, fed.LogKeys["b"])
	evidence, err3 := checkpoint.Contradiction(first, second).Marshal()
	if err := errors.Join(err1, err2, err3); err != nil {
		t.Fatal(err)
	}

	var file []byte
	check.Eventually(t, check.Patience, "the page has the evidence", func() bool {
		_, _ = a.voter.raft.Load().Attest(t.Context(), fsm.EncodeEvidence("b", evidence)) // the download shows whether it worked
		res, err := http.Get(a.HTTPAddress() + "/network/evidence/b")
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		file, err = io.ReadAll(res.Body)
		return err == nil && res.StatusCode == http.StatusOK
	})

	if region, _, err := verify.CheckEvidence(file, fed.Document); region != "b" || err != nil {
		t.Errorf("the evidence is against %q (%v), want b: %s", region, err, file)
	}

	other := fsmtest.New(2, 1, func(d *federation.Document) { d.Regions[1].LogKey = fsmtest.Key("other").Public() })
	if _, _, err := verify.CheckEvidence(file, other.Document); !errors.Is(err, certificate.ErrInvalid) {
		t.Errorf("with another key: %v, want that it is not valid", err)
	}
}
